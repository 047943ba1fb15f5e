// A client of etcd that splitbrain drives over standard input and output; see docs/adapters.md#client-programs.
//
// It uses etcd's JSON gateway, so it needs only Go's standard library. Call your own client library in perform.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"
)

type request struct {
	ID        int               `json:"id"`
	F         string            `json:"f"`
	TimeoutMs int               `json:"timeout_ms"`
	Address   string            `json:"address"`
	Port      int               `json:"port"`
	Key       string            `json:"key"`
	Args      []json.RawMessage `json:"args"`
}

type response struct {
	ID      int    `json:"id"`
	Type    string `json:"type"`
	Value   any    `json:"value"`
	Error   string `json:"error,omitempty"`
	Refused bool   `json:"refused,omitempty"`
}

type object = map[string]any

type etcdReply struct {
	Kvs       []struct{ Key, Value []byte }
	Succeeded bool
	Leader    string
	Header    struct {
		MemberID string `json:"member_id"`
	}
}

type client struct {
	http.Client
	endpoint   string
	staleReads bool
}

var errMismatch = errors.New("mismatch")

func (c *client) call(method string, body object) (reply etcdReply, err error) {
	encoded, err := json.Marshal(body)
	if err != nil {
		return reply, err
	}
	result, err := c.Post(c.endpoint+method, "application/json", bytes.NewReader(encoded))
	if err != nil {
		return reply, err
	}
	defer result.Body.Close()
	if result.StatusCode != http.StatusOK {
		return reply, errors.New(result.Status)
	}
	err = json.NewDecoder(result.Body).Decode(&reply)
	return reply, err
}

func (c *client) perform(r request) (any, error) {
	c.Timeout = time.Duration(r.TimeoutMs) * time.Millisecond
	key := []byte(r.Key)
	switch r.F {
	case "connect":
		c.endpoint = "http://" + net.JoinHostPort(r.Address, strconv.Itoa(r.Port)) + "/v3/"
		_, err := c.call("maintenance/status", object{})
		return nil, err
	case "leads":
		reply, err := c.call("maintenance/status", object{})
		return reply.Leader == reply.Header.MemberID, err
	case "read":
		reply, err := c.call("kv/range", object{"key": key, "serializable": c.staleReads})
		if err != nil || len(reply.Kvs) == 0 {
			return nil, err
		}
		return json.RawMessage(reply.Kvs[0].Value), nil
	case "write":
		_, err := c.call("kv/put", object{"key": key, "value": []byte(r.Args[0])})
		return nil, err
	case "delete":
		_, err := c.call("kv/deleterange", object{"key": key})
		return nil, err
	case "scan":
		reply, err := c.call("kv/range", object{"key": key, "range_end": []byte(r.Key + "\xff"), "serializable": c.staleReads})
		listed := map[string]json.RawMessage{}
		for _, kv := range reply.Kvs {
			listed[string(kv.Key)] = kv.Value
		}
		return listed, err
	case "cas":
		expected := object{"key": key, "target": "VALUE", "value": []byte(r.Args[0])}
		if string(r.Args[0]) == "null" {
			expected = object{"key": key, "target": "VERSION", "version": 0}
		}
		put := object{"request_put": object{"key": key, "value": []byte(r.Args[1])}}
		reply, err := c.call("kv/txn", object{"compare": []object{expected}, "success": []object{put}})
		if err == nil && !reply.Succeeded {
			err = errMismatch
		}
		return nil, err
	}
	return nil, fmt.Errorf("unknown operation %q", r.F)
}

// outcome reports "fail" only for errors which guarantee that nothing happened.
func outcome(value any, err error) response {
	var network *net.OpError
	switch {
	case err == nil:
		return response{Type: "ok", Value: value}
	case errors.Is(err, errMismatch):
		return response{Type: "fail", Error: "mismatch"}
	case errors.As(err, &network) && network.Op == "dial":
		return response{Type: "fail", Error: err.Error(), Refused: true}
	}
	return response{Type: "info", Error: err.Error()}
}

func main() {
	c := client{Client: http.Client{Transport: &http.Transport{}}} // ignores HTTP_PROXY
	flag.BoolVar(&c.staleReads, "stale-reads", false, "let any member answer reads from its own state")
	flag.Parse()
	requests, responses := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var r request
		if requests.Decode(&r) != nil {
			return
		}
		result := outcome(c.perform(r))
		result.ID = r.ID
		if responses.Encode(result) != nil {
			return
		}
	}
}
