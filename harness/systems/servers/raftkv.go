// Command raftkv keeps registers on HashiCorp's Raft library, so that the library can be tested:
//
//	raftkv -name=n1 -data=DIR [-reads=log|verify|local] [-join] n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3
//
// Nodes talk on port 7000. Clients send lines of words to port 8000, see harness/systems/adapters/words.py.
// An operator sends "voters", or one of "add", "remove" and "transfer" with a name and an address.
// The variable RAFTKV_SNAPSHOT_ENTRIES makes snapshots frequent.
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
	"io"
	"log"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

const applyTimeout = 2 * time.Second

// registers is the state machine.
type registers struct {
	sync.Mutex
	values map[string]string
}

func (r *registers) Apply(entry *raft.Log) interface{} {
	r.Lock()
	defer r.Unlock()
	words := strings.Fields(string(entry.Data))
	held := r.held(words[1])
	switch words[0] {
	case "read":
		return "ok " + held
	case "cas":
		if held != words[2] {
			return "mismatch"
		}
	}
	r.values[words[1]] = words[len(words)-1]
	return "ok"
}

func (r *registers) held(key string) string {
	if value, ok := r.values[key]; ok {
		return value
	}
	return "null"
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
	data, err := json.Marshal(r.values)
	return image(data), err
}

func (r *registers) Restore(from io.ReadCloser) error {
	defer from.Close()
	values := map[string]string{}
	if err := json.NewDecoder(from).Decode(&values); err != nil {
		return err
	}
	r.Lock()
	defer r.Unlock()
	r.values = values
	return nil
}

var arguments = map[string]int{"lead": 1, "read": 2, "write": 3, "cas": 4, "voters": 1, "add": 3, "remove": 3, "transfer": 3}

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

// change waits until a change of members is committed, or a transfer has begun.
func change(node *raft.Raft, action string, id raft.ServerID, address raft.ServerAddress) error {
	switch action {
	case "add":
		return node.AddVoter(id, address, 0, applyTimeout).Error()
	case "remove":
		return node.RemoveServer(id, 0, applyTimeout).Error()
	default:
		return node.LeadershipTransferToServer(id, address).Error()
	}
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
	transport, err := raft.NewTCPTransport(own+":7000", nil, 3, time.Second, os.Stderr)
	fatal(err)
	settings := raft.DefaultConfig()
	settings.LocalID = raft.ServerID(*name)
	settings.HeartbeatTimeout = 500 * time.Millisecond
	settings.ElectionTimeout = 500 * time.Millisecond
	settings.LeaderLeaseTimeout = 250 * time.Millisecond
	settings.ShutdownOnRemove = false // a removed leader may be added again
	if entries, _ := strconv.ParseUint(os.Getenv("RAFTKV_SNAPSHOT_ENTRIES"), 10, 64); entries > 0 {
		settings.SnapshotThreshold, settings.TrailingLogs = entries, entries
		settings.SnapshotInterval = 250 * time.Millisecond
	}
	state := &registers{values: map[string]string{}}
	node, err := raft.NewRaft(settings, state, store, store, snapshots, loggingTransport{transport})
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
