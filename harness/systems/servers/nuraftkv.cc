// nuraftkv keeps registers on eBay's NuRaft, so that the library can be tested:
//
//     nuraftkv NUMBER ADDRESS1 ADDRESS2 ADDRESS3
//
// Nodes talk on port 7000. Clients send lines of words to port 8000, see harness/systems/adapters/words.py.
//
// A node keeps its log and its vote in the current directory (nuraft_storage.h). With NuRaft installed:
//
//     c++ -std=c++17 -O2 nuraftkv.cc -lnuraft -lssl -lcrypto -lz -lpthread -o nuraftkv

#include <arpa/inet.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <cstdio>
#include <map>
#include <mutex>
#include <sstream>
#include <string>
#include <thread>
#include <vector>

#include "libnuraft/nuraft.hxx"
#include "nuraft_storage.h"

namespace {

using nuraft::buffer;
using nuraft::buffer_serializer;
using nuraft::ptr;

ptr<buffer> packed(const std::string& text) {
    ptr<buffer> out = buffer::alloc(sizeof(int32_t) + text.size());
    buffer_serializer(out).put_str(text);
    return out;
}

class Registers : public nuraft::state_machine {
public:
    ptr<buffer> commit(const nuraft::ulong index, buffer& entry) override {
        std::istringstream words(buffer_serializer(entry).get_str());
        std::string request, key, first, second;
        words >> request >> key >> first >> second;
        std::lock_guard<std::mutex> guard(mutex_);
        last_ = index;
        auto found = values_.find(key);
        const std::string held = found == values_.end() ? "null" : found->second;
        if (request == "read") return packed("ok " + held);
        if (request == "cas" && held != first) return packed("mismatch");
        values_[key] = request == "cas" ? second : first;
        return packed("ok");
    }

    void commit_config(const nuraft::ulong index, ptr<nuraft::cluster_config>&) override { last_ = index; }
    nuraft::ulong last_commit_index() override { return last_; }

    // No snapshots are taken: the distance between them is 0.
    bool apply_snapshot(nuraft::snapshot&) override { return false; }
    ptr<nuraft::snapshot> last_snapshot() override { return nullptr; }
    void create_snapshot(nuraft::snapshot&, nuraft::async_result<bool>::handler_type& done) override {
        bool made = false;
        ptr<std::exception> none;
        done(made, none);
    }

private:
    std::mutex mutex_;
    std::map<std::string, std::string> values_;
    std::atomic<nuraft::ulong> last_{0};
};

std::string answer(nuraft::raft_server& server, const std::string& line) {
    if (line == "lead" && server.is_leader()) return "ok " + std::to_string(server.get_term());
    if (line == "lead" && server.is_leader_alive()) return "no";
    if (!server.is_leader()) return "refused not the leader";
    auto done = server.append_entries({packed(line)});
    if (!done->get_accepted()) return "refused " + done->get_result_str();
    if (done->get_result_code() != nuraft::cmd_result_code::OK || !done->get()) {
        return "unknown " + done->get_result_str();
    }
    done->get()->pos(0);
    return buffer_serializer(*done->get()).get_str();
}

void serve(nuraft::raft_server& server, int client) {
    std::string waiting;
    char part[4096];
    for (ssize_t size; (size = read(client, part, sizeof part)) > 0;) {
        waiting.append(part, size);
        for (size_t end; (end = waiting.find('\n')) != std::string::npos; waiting.erase(0, end + 1)) {
            const std::string said = answer(server, waiting.substr(0, end)) + "\n";
            if (send(client, said.data(), said.size(), MSG_NOSIGNAL) < 0) break;
        }
    }
    close(client);
}

int listening(const char* address) {
    const int door = socket(AF_INET, SOCK_STREAM, 0), yes = 1;
    setsockopt(door, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    sockaddr_in here{};
    here.sin_family = AF_INET;
    here.sin_port = htons(8000);
    const bool is_open = inet_pton(AF_INET, address, &here.sin_addr) == 1 &&
                         bind(door, reinterpret_cast<sockaddr*>(&here), sizeof here) == 0 && listen(door, 64) == 0;
    return is_open ? door : -1;
}

}  // namespace

int main(int count, char** words) {
    const int number = count > 2 ? std::atoi(words[1]) : 0;
    if (number < 1 || number > count - 2) {
        std::fputs("nuraftkv NUMBER ADDRESS1 ADDRESS2 ...: NUMBER says which of them this node is\n", stderr);
        return 2;
    }
    auto all = nuraft::cs_new<nuraft::cluster_config>();
    for (int other = 1; other <= count - 2; ++other) {
        all->get_servers().push_back(
            nuraft::cs_new<nuraft::srv_config>(other, std::string(words[other + 1]) + ":7000"));
    }
    auto members = nuraft::cs_new<storage::State>(number, all);

    nuraft::raft_params settings;
    settings.heart_beat_interval_ = 100;
    settings.election_timeout_lower_bound_ = 500;
    settings.election_timeout_upper_bound_ = 1000;
    settings.snapshot_distance_ = 0;
    settings.return_method_ = nuraft::raft_params::blocking;
    nuraft::raft_launcher launcher;
    auto server = launcher.init(nuraft::cs_new<Registers>(), members, nullptr, 7000,
                                nuraft::asio_service::options(), settings);
    const int door = server ? listening(words[number + 1]) : -1;
    if (door < 0) {
        std::perror("nuraftkv");
        return 1;
    }
    for (int client; (client = accept(door, nullptr, nullptr)) >= 0;) {
        std::thread([&server, client] { serve(*server, client); }).detach();
    }
    return 0;
}
