// The durable state of a nuraftkv node: its log, its term and vote, and the cluster's configuration.
//
// Everything is synced before the library is told that it is stored. The log is never compacted, since the server
// takes no snapshots; a restarted node applies it again from the beginning.

#pragma once

#include <fcntl.h>
#include <unistd.h>

#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fstream>
#include <iterator>
#include <mutex>
#include <string>
#include <vector>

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

// Replaces a file atomically.
inline void replace_file(const std::string& name, const buffer& data) {
    const std::string temporary = name + ".new";
    const int file = open(temporary.c_str(), O_WRONLY | O_CREAT | O_TRUNC, 0644);
    require(file >= 0, temporary.c_str());
    write_synced(file, text_of(data), 0);
    close(file);
    require(std::rename(temporary.c_str(), name.c_str()) == 0, "rename");
    sync_directory();
}

// One file of records, each a header and a serialized entry. A torn record at the end is dropped.
class Log : public nuraft::log_store {
public:
    Log() : file_(open("log", O_RDWR | O_CREAT, 0644)) {
        require(file_ >= 0, "log");
        sync_directory();
        const std::string stored = read_file("log");
        for (Header header; end_ + sizeof header <= stored.size();) {
            std::memcpy(&header, stored.data() + end_, sizeof header);
            const std::string entry = stored.substr(end_ + sizeof header, header.size);
            if (entry.size() != header.size || checksum(entry) != header.checksum) break;
            remember(entry);
        }
        require(ftruncate(file_, end_) == 0, "ftruncate");
    }

    ulong start_index() const override { return 1; }

    ulong next_slot() const override {
        Lock lock(mutex_);
        return records_.size() + 1;
    }

    ptr<log_entry> last_entry() const override {
        Lock lock(mutex_);
        return entry(records_.size());
    }

    ptr<log_entry> entry_at(ulong index) override {
        Lock lock(mutex_);
        return entry(index);
    }

    ulong term_at(ulong index) override { return entry_at(index)->get_term(); }

    ptr<std::vector<ptr<log_entry>>> log_entries(ulong start, ulong end) override {
        Lock lock(mutex_);
        auto entries = nuraft::cs_new<std::vector<ptr<log_entry>>>();
        for (ulong index = start; index < end; ++index) entries->push_back(entry(index));
        return entries;
    }

    ulong append(ptr<log_entry>& added) override {
        Lock lock(mutex_);
        store(text_of(*added->serialize()));
        return records_.size();
    }

    void write_at(ulong index, ptr<log_entry>& added) override {
        Lock lock(mutex_);
        truncate_from(index);
        store(text_of(*added->serialize()));
    }

    // These serve a node that joins a running cluster, and the membership of nuraftkv is fixed.
    ptr<buffer> pack(ulong, nuraft::int32) override { std::abort(); }
    void apply_pack(ulong, buffer&) override { std::abort(); }

    bool compact(ulong) override { return false; }
    bool flush() override { return true; }

private:
    using Lock = std::lock_guard<std::mutex>;

    struct Header {
        uint32_t size;
        uint32_t checksum;
    };

    struct Record {
        size_t offset;
        std::string entry;
    };

    // FNV-1a, which is not 0 for a header of zeros.
    static uint32_t checksum(const std::string& data) {
        uint32_t hash = 2166136261u;
        for (const unsigned char byte : data) hash = (hash ^ byte) * 16777619u;
        return hash;
    }

    // An index outside the log has an empty entry of term 0, as the library expects.
    ptr<log_entry> entry(ulong index) const {
        if (index < 1 || index > records_.size()) return nuraft::cs_new<log_entry>(0, buffer::alloc(sizeof index));
        return log_entry::deserialize(*buffer_of(records_[index - 1].entry));
    }

    void remember(const std::string& serialized) {
        records_.push_back({end_, serialized});
        end_ += sizeof(Header) + serialized.size();
    }

    void store(const std::string& serialized) {
        const Header header{static_cast<uint32_t>(serialized.size()), checksum(serialized)};
        write_synced(file_, std::string(reinterpret_cast<const char*>(&header), sizeof header) + serialized, end_);
        remember(serialized);
    }

    // Synced before the next write: else old records could reappear behind a new one of the same size.
    void truncate_from(ulong index) {
        if (index > records_.size()) return;
        end_ = records_[index - 1].offset;
        records_.resize(index - 1);
        require(ftruncate(file_, end_) == 0 && fsync(file_) == 0, "ftruncate");
    }

    const int file_;
    mutable std::mutex mutex_;
    std::vector<Record> records_;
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
        replace_file("config", *config.serialize());
    }

    void save_state(const nuraft::srv_state& state) override {
        std::lock_guard<std::mutex> lock(mutex_);
        replace_file("state", *state.serialize());
    }

    ptr<nuraft::log_store> load_log_store() override { return log_; }
    nuraft::int32 server_id() override { return id_; }
    void system_exit(const int) override { std::_Exit(1); }

private:
    const int id_;
    const ptr<nuraft::cluster_config> initial_;
    const ptr<Log> log_ = nuraft::cs_new<Log>();
    std::mutex mutex_;
};

}  // namespace storage
