// The durable state of a nuraftkv node: its log, its term and vote, and the cluster's configuration.
//
// Everything is synced before the library is told that it is stored.

#pragma once

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fstream>
#include <iterator>
#include <mutex>
#include <string>
#include <vector>

#include "libnuraft/error_code.hxx"
#include "libnuraft/nuraft.hxx"

namespace storage {

using nuraft::buffer;
using nuraft::log_entry;
using nuraft::ptr;
using nuraft::ulong;

// After a failed write or sync, what is on the disk is unknown, so the node stops.
inline void require(bool succeeded, const char* what) {
    if (succeeded) return;
    std::perror(what);
    std::_Exit(1);
}

[[noreturn]] inline void panic(const char* message) {
    std::fprintf(stderr, "panic: %s\n", message);
    std::abort();
}

inline std::string text_of(const buffer& data) {
    return {reinterpret_cast<const char*>(data.data_begin()), data.size()};
}

inline ptr<buffer> buffer_of(const std::string& text) {
    ptr<buffer> data = buffer::alloc(text.size());
    std::memcpy(data->data_begin(), text.data(), text.size());
    return data;
}

inline std::string read_file(const std::string& name) {
    std::ifstream file(name, std::ios::binary);
    return {std::istreambuf_iterator<char>(file), std::istreambuf_iterator<char>()};
}

inline void write_synced(int file, const std::string& data, off_t offset) {
    require(pwrite(file, data.data(), data.size(), offset) == static_cast<ssize_t>(data.size()), "write");
    require(fdatasync(file) == 0, "fdatasync");
}

inline void sync_directory() {
    const int directory = open(".", O_RDONLY);
    require(directory >= 0 && fsync(directory) == 0, "fsync of the directory");
    close(directory);
}

inline void rename_file(const std::string& from, const std::string& to) {
    require(std::rename(from.c_str(), to.c_str()) == 0, "rename");
    sync_directory();
}

// Replaces a file atomically.
inline void replace_file(const std::string& name, const std::string& data) {
    const std::string temporary = name + ".new";
    const int file = open(temporary.c_str(), O_WRONLY | O_CREAT | O_TRUNC, 0644);
    require(file >= 0, temporary.c_str());
    write_synced(file, data, 0);
    close(file);
    rename_file(temporary, name);
}

// Files consist of records, each a header and its data.
struct Header {
    uint64_t size;
    uint64_t checksum;
};

inline uint64_t checksum(const std::string& data) { return std::hash<std::string>()(data) | 1; }  // zeros are no record

inline std::string record_of(const std::string& data) {
    const Header header{data.size(), checksum(data)};
    return std::string(reinterpret_cast<const char*>(&header), sizeof header) + data;
}

// Returns the data of the records before the first torn one.
inline std::vector<std::string> parse_records(const std::string& stored) {
    std::vector<std::string> records;
    Header header;
    for (size_t offset = 0; offset + sizeof header <= stored.size(); offset += sizeof header + header.size) {
        std::memcpy(&header, stored.data() + offset, sizeof header);
        std::string data = stored.substr(offset + sizeof header, header.size);
        if (data.size() != header.size || checksum(data) != header.checksum) break;
        records.push_back(std::move(data));
    }
    return records;
}

// The file `log`: a record with the first index, and one for each entry. A compaction rewrites it.
class Log : public nuraft::log_store {
public:
    Log() : entries_(parse_records(read_file("log"))) {
        if (!entries_.empty()) {
            start_ = std::stoull(entries_.front());
            entries_.erase(entries_.begin());
        }
        rewrite();  // drops a torn record, and syncs what a killed process had only written
    }

    ulong start_index() const override {
        Lock lock(mutex_);
        return start_;
    }

    ulong next_slot() const override {
        Lock lock(mutex_);
        return start_ + entries_.size();
    }

    ptr<log_entry> last_entry() const override {
        Lock lock(mutex_);
        return entry(next_slot() - 1);
    }

    ptr<log_entry> entry_at(ulong index) override { return entry(index); }
    ulong term_at(ulong index) override { return entry(index)->get_term(); }

    ptr<std::vector<ptr<log_entry>>> log_entries(ulong start, ulong end) override {
        Lock lock(mutex_);
        if (start < start_ || end > next_slot()) return nullptr;
        auto entries = nuraft::cs_new<std::vector<ptr<log_entry>>>();
        for (ulong index = start; index < end; ++index) entries->push_back(entry(index));
        return entries;
    }

    ulong append(ptr<log_entry>& added) override {
        Lock lock(mutex_);
        entries_.push_back(text_of(*added->serialize()));
        const std::string record = record_of(entries_.back());
        write_synced(file_, record, end_);
        end_ += record.size();
        return next_slot() - 1;
    }

    void write_at(ulong index, ptr<log_entry>& added) override { replace_from(index, {text_of(*added->serialize())}); }

    ptr<buffer> pack(ulong index, nuraft::int32 count) override {
        Lock lock(mutex_);
        std::string records;
        for (; count > 0; --count) records += record_of(entries_.at(index++ - start_));
        return buffer_of(records);
    }

    void apply_pack(ulong index, buffer& pack) override { replace_from(index, parse_records(text_of(pack))); }

    bool compact(ulong last) override {
        Lock lock(mutex_);
        if (last < start_) return true;
        entries_.erase(entries_.begin(), entries_.begin() + (std::min(last + 1, next_slot()) - start_));
        start_ = last + 1;
        rewrite();
        return true;
    }

    bool flush() override { return true; }

private:
    using Lock = std::lock_guard<std::recursive_mutex>;

    // An index outside the log has an empty entry of term 0, as the library expects.
    ptr<log_entry> entry(ulong index) const {
        Lock lock(mutex_);
        if (index < start_ || index >= next_slot()) return nuraft::cs_new<log_entry>(0, buffer::alloc(sizeof index));
        return log_entry::deserialize(*buffer_of(entries_[index - start_]));
    }

    void replace_from(ulong index, const std::vector<std::string>& entries) {
        Lock lock(mutex_);
        if (index > next_slot()) panic("the library leaves a gap in the log");
        start_ = std::min(start_, index);
        entries_.resize(index - start_);
        entries_.insert(entries_.end(), entries.begin(), entries.end());
        rewrite();
    }

    void rewrite() {
        std::string stored = record_of(std::to_string(start_));
        for (const std::string& serialized : entries_) stored += record_of(serialized);
        replace_file("log", stored);
        if (file_ >= 0) close(file_);
        file_ = open("log", O_WRONLY);
        require(file_ >= 0, "log");
        end_ = stored.size();
    }

    mutable std::recursive_mutex mutex_;
    std::vector<std::string> entries_;
    ulong start_ = 1;
    int file_ = -1;
    size_t end_ = 0;
};

// The files `state` and `config`, and the log.
class State : public nuraft::state_mgr {
public:
    State(int id, ptr<nuraft::cluster_config> initial) : id_(id), initial_(std::move(initial)) {}

    ptr<nuraft::cluster_config> load_config() override {
        const std::string stored = read_file("config");
        return stored.empty() ? initial_ : nuraft::cluster_config::deserialize(*buffer_of(stored));
    }

    ptr<nuraft::srv_state> read_state() override {
        const std::string stored = read_file("state");
        return stored.empty() ? nullptr : nuraft::srv_state::deserialize(*buffer_of(stored));
    }

    void save_config(const nuraft::cluster_config& config) override {
        std::lock_guard<std::mutex> lock(mutex_);
        replace_file("config", text_of(*config.serialize()));
    }

    void save_state(const nuraft::srv_state& state) override {
        std::lock_guard<std::mutex> lock(mutex_);
        replace_file("state", text_of(*state.serialize()));
    }

    ptr<nuraft::log_store> load_log_store() override { return log_; }
    nuraft::int32 server_id() override { return id_; }

    // The library reports its broken invariants here. Each message begins with its code.
    void system_exit(const int code) override { panic(nuraft::raft_err_msg[std::abs(code)]); }

private:
    const int id_;
    const ptr<nuraft::cluster_config> initial_;
    const ptr<Log> log_ = nuraft::cs_new<Log>();
    std::mutex mutex_;
};

}  // namespace storage
