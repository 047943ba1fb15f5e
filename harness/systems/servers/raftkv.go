// Command raftkv keeps registers on HashiCorp's Raft library, so that the library can be tested:
//
//	raftkv -name=n1 -data=DIR [-reads=log|verify|local] [-join] n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3
//
// Nodes talk on port 7000. Clients send lines of words to port 8000, see harness/systems/adapters/words.py.
// Variables set the options of harness/systems/adapters/hashicorp_raft.py.
//
// Rules of this program
//  1. Every write is an entry of the log, and its answer comes from the state machine.
//  2. An error is a refusal only where the library says that nothing was put into the log.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

const (
	applyTimeout       = 2 * time.Second
	checkpointCommands = 16
)

// contents is what a snapshot holds.
type contents struct {
	Values       map[string]string
	Index, Count uint64 // of the last command, and of all
	// A hash of all commands, now and at the last checkpoint. It shows a wrong one even if its key was overwritten.
	Commands, Checkpoint uint32
}

// registers is the state machine.
type registers struct {
	sync.Mutex
	contents
	// A list of the applied commands. Its writes also let a failpoint hold this thread, as a slow disk would.
	journal *os.File
}

func (r *registers) Apply(entry *raft.Log) interface{} {
	fmt.Fprintf(r.journal, "%d %d %.60s\n", entry.Index, entry.Term, entry.Data)
	r.Lock()
	defer r.Unlock()
	if entry.Index <= r.Index { // the next snapshot could repair the state before replicas are compared
		panic(fmt.Sprintf("the library applies entry %d after entry %d", entry.Index, r.Index))
	}
	r.Index, r.Commands = entry.Index, crc32.Update(r.Commands, crc32.IEEETable, entry.Data)
	if r.Count++; r.Count%checkpointCommands == 0 {
		r.Checkpoint = r.Commands
	}
	words := strings.Fields(string(entry.Data))
	switch request, key := words[0], words[1]; {
	case request == "read":
		return "ok " + r.held(key)
	case request == "scan":
		return r.scan(key)
	case request == "delete":
		delete(r.Values, key)
	case request == "cas" && r.held(key) != words[2]:
		return "mismatch"
	default:
		r.Values[key] = words[len(words)-1]
	}
	return "ok"
}

// batchingRegisters lets the library apply several entries in one call.
type batchingRegisters struct{ *registers }

func (r batchingRegisters) ApplyBatch(entries []*raft.Log) []interface{} {
	responses := make([]interface{}, len(entries))
	for position, entry := range entries {
		if entry.Type == raft.LogCommand {
			responses[position] = r.Apply(entry)
		}
	}
	return responses
}

func (r *registers) held(key string) string {
	if value, ok := r.Values[key]; ok {
		return value
	}
	return "null"
}

func (r *registers) scan(prefix string) string {
	words := []string{"ok"}
	for key, value := range r.Values {
		if strings.HasPrefix(key, prefix) {
			words = append(words, key, value)
		}
	}
	return strings.Join(words, " ")
}

func (r *registers) digest() string {
	r.Lock()
	defer r.Unlock()
	state := r.Commands
	for key, value := range r.Values {
		state += crc32.ChecksumIEEE([]byte(key + " " + value))
	}
	return fmt.Sprintf("ok %d %x %d %x", r.Index, state, r.Count-r.Count%checkpointCommands, r.Checkpoint)
}

type image []byte

func (i image) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(i); err != nil {
		_ = sink.Cancel()
		return err
	}
	return sink.Close()
}

func (i image) Release() {}

func (r *registers) Snapshot() (raft.FSMSnapshot, error) {
	r.Lock()
	defer r.Unlock()
	data, err := json.Marshal(r.contents)
	return image(data), err
}

func (r *registers) Restore(from io.ReadCloser) error {
	defer from.Close()
	var restored contents
	if err := json.NewDecoder(from).Decode(&restored); err != nil {
		return err
	}
	r.Lock()
	defer r.Unlock()
	r.contents = restored
	return nil
}

var arguments = map[string]int{
	"read": 2, "write": 3, "cas": 4, "delete": 2, "scan": 2,
	"lead": 1, "digest": 1, "voters": 1, "add": 3, "remove": 3, "transfer": 3,
}

func voters(node *raft.Raft) string {
	latest := node.GetConfiguration()
	if err := latest.Error(); err != nil {
		return failure(err)
	}
	response := "ok"
	for _, server := range latest.Configuration().Servers {
		if server.Suffrage == raft.Voter {
			response += " " + string(server.ID)
		}
	}
	return response
}

func isMember(node *raft.Raft, id raft.ServerID) bool {
	latest := node.GetConfiguration()
	if latest.Error() == nil {
		for _, server := range latest.Configuration().Servers {
			if server.ID == id {
				return true
			}
		}
	}
	return false
}

// change waits until a change of members is committed, or a transfer has begun.
func change(node *raft.Raft, action string, id raft.ServerID, address raft.ServerAddress) error {
	hasNonVoters := os.Getenv("RAFTKV_NON_VOTERS") != ""
	switch {
	case action == "transfer":
		return node.LeadershipTransferToServer(id, address).Error()
	case action == "add" && hasNonVoters && !isMember(node, id):
		return node.AddNonvoter(id, address, 0, applyTimeout).Error()
	case action == "add":
		return node.AddVoter(id, address, 0, applyTimeout).Error()
	case !hasNonVoters:
		return node.RemoveServer(id, 0, applyTimeout).Error()
	}
	if err := node.DemoteVoter(id, 0, applyTimeout).Error(); err != nil {
		return err
	}
	if err := node.RemoveServer(id, 0, applyTimeout).Error(); err != nil {
		return fmt.Errorf("only demoted: %v", err) // no refusal, by rule 2
	}
	return nil
}

func failure(err error) string {
	switch err {
	case raft.ErrNotLeader, raft.ErrEnqueueTimeout, raft.ErrLeadershipTransferInProgress:
		return "refused " + err.Error()
	default: // leadership was lost, or it shuts down: the entry may be committed yet
		return "unknown " + err.Error()
	}
}

func answer(node *raft.Raft, state *registers, reads string, line string) string {
	words := strings.Fields(line)
	if len(words) == 0 || arguments[words[0]] != len(words) {
		return "refused no such request"
	}
	if words[0] == "voters" {
		return voters(node)
	}
	if words[0] == "digest" {
		return state.digest()
	}
	if node.State() != raft.Leader {
		if words[0] == "lead" && node.Leader() != "" {
			return "no"
		}
		return "refused not the leader"
	}
	if words[0] == "lead" {
		return "ok " + node.Stats()["term"]
	}
	if words[0] == "add" || words[0] == "remove" || words[0] == "transfer" {
		if err := change(node, words[0], raft.ServerID(words[1]), raft.ServerAddress(words[2]+":7000")); err != nil {
			return failure(err)
		}
		return "ok"
	}
	if words[0] == "read" && reads != "log" {
		if reads == "verify" {
			if err := node.VerifyLeader().Error(); err != nil {
				return "refused " + err.Error()
			}
		}
		state.Lock()
		defer state.Unlock()
		return "ok " + state.held(words[1])
	}
	done := node.Apply([]byte(line), applyTimeout)
	if err := done.Error(); err != nil {
		return failure(err)
	}
	return done.Response().(string)
}

func fatal(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// syncDirectory makes new files durable, which the stores leave to their caller.
func syncDirectory(path string) {
	directory, err := os.Open(path)
	fatal(err)
	fatal(directory.Sync())
	fatal(directory.Close())
}

// loggingTransport reports when the transfer of a snapshot begins. The library logs only its end.
type loggingTransport struct{ *raft.NetworkTransport }

func (t loggingTransport) Consumer() <-chan raft.RPC {
	requests := make(chan raft.RPC)
	go func() {
		for request := range t.NetworkTransport.Consumer() {
			if _, ok := request.Command.(*raft.InstallSnapshotRequest); ok {
				log.Print("receiving snapshot")
			}
			requests <- request
		}
	}()
	return requests
}

// monotonicStore forbids gaps in the log, as raft-wal does. The library then clears the log after a snapshot arrives.
type monotonicStore struct{ raft.LogStore }

func (monotonicStore) IsMonotonic() bool { return true }

// option returns the number in a variable, or 0.
func option(name string) int {
	number, _ := strconv.Atoi(os.Getenv("RAFTKV_" + name))
	return number
}

// setIfKnown sets a field of a struct that older releases of the library lack.
func setIfKnown(settings interface{}, name string, value interface{}) {
	if field := reflect.ValueOf(settings).Elem().FieldByName(name); field.IsValid() {
		field.Set(reflect.ValueOf(value))
	}
}

func newSettings(name string) *raft.Config {
	settings := raft.DefaultConfig()
	settings.LocalID = raft.ServerID(name)
	settings.HeartbeatTimeout = 500 * time.Millisecond
	settings.ElectionTimeout = 500 * time.Millisecond
	settings.LeaderLeaseTimeout = 250 * time.Millisecond
	settings.ShutdownOnRemove = false // a removed leader may be added again
	if entries := uint64(option("SNAPSHOT_ENTRIES")); entries > 0 {
		settings.SnapshotThreshold, settings.TrailingLogs = entries, entries
		settings.SnapshotInterval = 250 * time.Millisecond
	}
	if option("NO_TRAILING_LOGS") != 0 {
		settings.TrailingLogs = 0
	}
	if entries := option("APPEND_ENTRIES"); entries > 0 {
		settings.MaxAppendEntries = entries
	}
	setIfKnown(settings, "BatchApplyCh", option("BATCHING") != 0)
	setIfKnown(settings, "PreVoteDisabled", option("NO_PRE_VOTE") != 0)
	return settings
}

func newTransport(address string) raft.Transport {
	settings := &raft.NetworkTransportConfig{MaxPool: 3, Timeout: time.Second}
	setIfKnown(settings, "MaxRPCsInFlight", option("RPCS_IN_FLIGHT"))
	transport, err := raft.NewTCPTransportWithConfig(address+":7000", nil, settings)
	fatal(err)
	return loggingTransport{transport}
}

func newLog(store raft.LogStore) raft.LogStore {
	if option("MONOTONIC_LOG") != 0 {
		store = monotonicStore{store}
	}
	if entries := option("CACHED_ENTRIES"); entries > 0 {
		cache, err := raft.NewLogCache(entries, store)
		fatal(err)
		return cache
	}
	return store
}

func main() {
	name := flag.String("name", "", "this node")
	data := flag.String("data", "raft", "its directory")
	reads := flag.String("reads", "log", "how a read finds its value: log, verify or local")
	joins := flag.Bool("join", false, "wait to be added, instead of founding a cluster")
	flag.Parse()

	addresses := map[string]string{}
	var members []raft.Server
	for _, member := range flag.Args() {
		parts := strings.SplitN(member, "=", 2)
		if len(parts) != 2 {
			log.Fatalf("%q is no member; give NAME=ADDRESS", member)
		}
		addresses[parts[0]] = parts[1]
		members = append(members, raft.Server{ID: raft.ServerID(parts[0]), Address: raft.ServerAddress(parts[1] + ":7000")})
	}
	own, ok := addresses[*name]
	if !ok {
		log.Fatalf("%q is not among the members", *name)
	}

	fatal(os.MkdirAll(*data, 0o755))
	store, err := raftboltdb.NewBoltStore(filepath.Join(*data, "log.db"))
	fatal(err)
	snapshots, err := raft.NewFileSnapshotStore(*data, 2, os.Stderr)
	fatal(err)
	journal, err := os.OpenFile(filepath.Join(*data, "applied"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	fatal(err)
	syncDirectory(*data)
	syncDirectory(filepath.Dir(*data))
	state := &registers{contents: contents{Values: map[string]string{}}, journal: journal}
	var machine raft.FSM = state
	if option("BATCHING") != 0 {
		machine = batchingRegisters{state}
	}
	node, err := raft.NewRaft(newSettings(*name), machine, newLog(store), store, snapshots, newTransport(own))
	fatal(err)
	if !*joins {
		if err := node.BootstrapCluster(raft.Configuration{Servers: members}).Error(); err != raft.ErrCantBootstrap {
			fatal(err) // a node that has a log needs no bootstrap
		}
	}

	door, err := net.Listen("tcp", own+":8000")
	fatal(err)
	for {
		client, err := door.Accept()
		fatal(err)
		go func() {
			defer client.Close()
			for lines := bufio.NewScanner(client); lines.Scan(); {
				if _, err := fmt.Fprintln(client, answer(node, state, *reads, lines.Text())); err != nil {
					return
				}
			}
		}()
	}
}
