// nuraftkv keeps registers on eBay's NuRaft, so that the library can be tested:
//
//     nuraftkv [-join] NUMBER ADDRESS1 ADDRESS2 ADDRESS3
//
// Nodes talk on port 7000. Clients send lines of words to port 8000, see harness/systems/adapters/words.py.
// Variables set the options of harness/systems/adapters/nuraft.py. With -join, a node waits to be added.
//
// A node keeps its files in the current directory. With NuRaft 3.0 or newer installed:
//
//     c++ -std=c++17 -O2 nuraftkv.cc -lnuraft -lssl -lcrypto -lz -lpthread -o nuraftkv

#include <arpa/inet.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <cstdio>
#include <sstream>
#include <string>
#include <thread>

#include "libnuraft/nuraft.hxx"
#include "nuraft_registers.h"

namespace {

using nuraft::cs_new;
using nuraft::raft_server;
using storage::Registers;

constexpr int POLLS_MAX = 100, POLL_US = 20'000;  // for a change of members

std::string option(const std::string& name, const char* fallback = "0") {
    const char* value = std::getenv(("NURAFTKV_" + name).c_str());
    return value ? value : fallback;
}

const std::string JOINS = option("JOINS", "voter");

class Logger : public nuraft::logger {
public:
    int get_level() override { return 4; }  // info

    void put_details(int, const char*, const char*, size_t, const std::string& line) override {
        dprintf(STDERR_FILENO, "%s\n", line.c_str());  // without the lock of stdio, which a held thread would keep
    }
};

// The term that this node has won, or 0. While it steps down, is_leader() is true beside its successor's get_term().
std::atomic<uint64_t> leader_term{0};

nuraft::cb_func::ReturnCode note_role(nuraft::cb_func::Type event, nuraft::cb_func::Param* details) {
    if (event == nuraft::cb_func::BecomeLeader) leader_term = *static_cast<uint64_t*>(details->ctx);
    if (event == nuraft::cb_func::BecomeFollower) leader_term = 0;
    return nuraft::cb_func::Ok;
}

std::string replicate(raft_server& server, const std::string& command) {
    auto done = server.append_entries({storage::buffer_of(command)});
    if (!done->get_accepted()) return "refused " + done->get_result_str();
    if (done->get_result_code() != nuraft::OK || !done->get()) return "unknown " + done->get_result_str();
    return storage::text_of(*done->get());
}

// Returns whether the node still leads, and has applied all changes of members that were in its log.
bool pass_barrier(raft_server& server) { return replicate(server, "read barrier") == "ok null"; }

std::string voters(raft_server& server) {
    std::string response = "ok";
    const auto config = server.get_config();
    for (const auto& member : config->get_servers()) {
        if (!member->is_learner() && !member->is_new_joiner()) response += " n" + std::to_string(member->get_id());
    }
    return response;
}

std::string add(raft_server& server, int id, const std::string& address) {
    const nuraft::srv_config member(id, 0, address + ":7000", "", JOINS == "learner");
    auto done = server.get_srv_config(id) ? server.flip_learner_flag(id, false) : server.add_srv(member);
    return done->get_result_code() == nuraft::OK ? "ok" : "refused " + done->get_result_str();
}

std::string remove(raft_server& server, int id) {
    if (id == server.get_id()) {
        server.yield_leadership();
        return "refused only a successor can remove the leader";
    }
    if (server.get_srv_config(id)) {
        if (JOINS == "learner") {
            server.flip_learner_flag(id, true);
            if (!pass_barrier(server)) return "unknown the demotion is not committed";
        }
        auto done = server.remove_srv(id);
        if (!done->get_accepted()) return (JOINS == "learner" ? "unknown " : "refused ") + done->get_result_str();
    }
    for (int polls = 0; polls < POLLS_MAX && server.get_srv_config(id); ++polls) usleep(POLL_US);
    return pass_barrier(server) && !server.get_srv_config(id) ? "ok" : "unknown the removal is not committed";
}

std::string answer(raft_server& server, Registers& registers, const std::string& line) {
    if (line == "digest") return registers.digest();
    if (line == "voters") return voters(server);
    if (line == "lead") {
        if (const auto term = leader_term.load(); term && server.is_leader()) return "ok " + std::to_string(term);
        return server.is_leader_alive() ? "no" : "refused no leader is known";
    }
    if (!server.is_leader()) return "refused not the leader";
    std::string request, address;
    char letter;  // the node with the ID 2 is n2
    int id = 0;
    std::istringstream(line) >> request >> letter >> id >> address;
    if (request == "add") return add(server, id, address);
    if (request == "remove") return remove(server, id);
    if (request != "transfer") return replicate(server, line);
    server.yield_leadership(false, id);
    return "ok";
}

void serve(raft_server& server, Registers& registers, int client) {
    std::string waiting;
    char part[65536];
    for (ssize_t size; (size = read(client, part, sizeof part)) > 0;) {
        waiting.append(part, size);
        for (size_t end; (end = waiting.find('\n')) != std::string::npos; waiting.erase(0, end + 1)) {
            const std::string said = answer(server, registers, waiting.substr(0, end)) + "\n";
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

nuraft::raft_params parameters() {
    nuraft::raft_params settings;
    settings.heart_beat_interval_ = 100;
    settings.election_timeout_lower_bound_ = 500;
    settings.election_timeout_upper_bound_ = 1000;
    settings.snapshot_distance_ = settings.reserved_log_items_ = std::stoi(option("SNAPSHOT_ENTRIES"));
    if (option("TRAILING_LOGS", "1") == "0") settings.reserved_log_items_ = 0;
    settings.enable_randomized_snapshot_creation_ = option("RANDOM_SNAPSHOTS") == "1";
    settings.max_append_size_ = settings.log_sync_batch_size_ = std::stoi(option("APPEND_ENTRIES", "100"));
    settings.leadership_expiry_ = std::stoi(option("LEADERSHIP_EXPIRY_MS"));
    settings.grace_period_of_lagging_state_machine_ = std::stoi(option("GRACE_PERIOD_MS"));
    settings.use_bg_thread_for_urgent_commit_ = option("APPEND_THREAD", "1") == "1";
    settings.use_full_consensus_among_healthy_members_ = option("FULL_CONSENSUS") == "1";
    if (option("SINGLE_MUTEX") == "1") settings.locking_method_type_ = nuraft::raft_params::single_mutex;
    settings.use_bg_thread_for_snapshot_io_ = option("SNAPSHOT_THREAD") == "1";
    settings.max_log_gap_in_stream_ = option("STREAMING") == "1" ? 10 : 0;
    settings.use_new_joiner_type_ = JOINS == "new-joiner";
    if (JOINS == "synced") settings.log_sync_stop_gap_ = 10;
    return settings;
}

}  // namespace

int main(int count, char** words) {
    const bool joins = count > 1 && std::string(words[1]) == "-join";
    count -= joins;
    words += joins;
    const int number = count > 2 ? std::atoi(words[1]) : 0;
    if (number < 1 || number > count - 2) {
        std::fputs("nuraftkv [-join] NUMBER ADDRESS1 ADDRESS2 ...: NUMBER says which of them this node is\n", stderr);
        return 2;
    }
    if (JOINS != "voter" && JOINS != "synced" && JOINS != "new-joiner" && JOINS != "learner") {
        std::fprintf(stderr, "the option joins is %s; give voter, synced, new-joiner or learner\n", JOINS.c_str());
        return 2;
    }
    auto founders = cs_new<nuraft::cluster_config>();
    for (int id = 1; id <= count - 2; ++id) {
        if (joins && id != number) continue;
        founders->get_servers().push_back(cs_new<nuraft::srv_config>(id, std::string(words[id + 1]) + ":7000"));
    }
    auto state = cs_new<storage::State>(number, founders);
    auto registers = cs_new<Registers>(state->load_log_store()->start_index());
    if (auto snapshot = registers->last_snapshot(); snapshot && option("RECOVERS_MEMBERS", "1") == "1") {
        const auto members = snapshot->get_last_config();
        if (members->get_log_idx() > state->load_config()->get_log_idx()) state->save_config(*members);
    }

    auto limits = raft_server::get_raft_limits();
    limits.busy_connection_limit_ = 0;  // else the library ends the process in a long partition
    raft_server::set_raft_limits(limits);
    nuraft::asio_service::options network;
    network.thread_pool_size_ = 4;
    network.streaming_mode_ = option("STREAMING") == "1";
    network.crc_on_entire_message_ = network.crc_on_payload_ = option("CHECKSUMS") == "1";
    raft_server::init_options start;
    start.skip_initial_election_timeout_ = joins && state->load_config() == founders;
    start.raft_callback_ = note_role;
    nuraft::raft_launcher launcher;
    auto server = launcher.init(registers, state, cs_new<Logger>(), 7000, network, parameters(), start);
    const int door = server ? listening(words[number + 1]) : -1;
    if (door < 0) {
        std::perror("nuraftkv");
        return 1;
    }
    for (int client; (client = accept(door, nullptr, nullptr)) >= 0;) {
        std::thread([=] { serve(*server, *registers, client); }).detach();
    }
    return 0;
}
