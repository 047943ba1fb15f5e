// Writes to one Redis on this machine and reads from another, or from the same.
//
//	go run recorder.go replica_reads.go WRITE_PORT READ_PORT
//	splitbrain check history.jsonl --strict
package main

import (
	"fmt"
	"log"
	"net"
	"net/textproto"
	"os"
	"strings"
	"sync"
	"time"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("give the port for writes and the port for reads")
	}
	recorder, err := NewRecorder("history.jsonl", "kv")
	if err != nil {
		log.Fatal(err)
	}
	defer recorder.Close()

	key := fmt.Sprintf("splitbrain-%d", time.Now().UnixNano())
	var clients sync.WaitGroup
	for number := 0; number < 4; number++ {
		clients.Add(1)
		go func(client *Client, number int) {
			defer clients.Done()
			for round := 0; round < 200; round++ {
				value := fmt.Sprintf("%d-%d", number, round)
				err := client.Update("write", key, value, func() error {
					_, err := redis(os.Args[1], "SET "+key+" "+value)
					return err
				})
				if err != nil {
					client = recorder.Client() // a session of Redis does not outlast a reconnection
				}
				client.Call("read", key, nil, func() (any, error) { return redis(os.Args[2], "GET "+key) })
			}
		}(recorder.Client(), number)
	}
	clients.Wait()
}

// redis sends one command, and returns its string or nil.
func redis(port, command string) (any, error) {
	socket, err := net.DialTimeout("tcp", "127.0.0.1:"+port, 5*time.Second)
	if err != nil {
		return nil, fmt.Errorf("%w: %v", ErrDefinite, err) // nothing was sent
	}
	defer socket.Close()
	socket.SetDeadline(time.Now().Add(5 * time.Second))
	connection := textproto.NewConn(socket)
	if err := connection.PrintfLine("%s", command); err != nil {
		return nil, err
	}
	reply, err := connection.ReadLine()
	switch {
	case err != nil || reply == "+OK" || reply == "$-1":
		return nil, err
	case strings.HasPrefix(reply, "$"):
		return connection.ReadLine()
	default:
		return nil, fmt.Errorf("redis: %s", reply)
	}
}
