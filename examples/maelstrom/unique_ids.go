// unique-ids in Go: go build unique_ids.go
//
// With the argument "broken" it has a bug: each ID is the time in seconds.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"time"
)

type message struct {
	Src  string         `json:"src"`
	Dest string         `json:"dest"`
	Body map[string]any `json:"body"`
}

func main() {
	broken := len(os.Args) > 1 && os.Args[1] == "broken"
	started := time.Now().UnixNano() // the counter restarts after a kill
	count := 0
	lines := bufio.NewScanner(os.Stdin)
	answers := json.NewEncoder(os.Stdout)
	for lines.Scan() {
		var request message
		if err := json.Unmarshal(lines.Bytes(), &request); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		body := map[string]any{"in_reply_to": request.Body["msg_id"]}
		switch request.Body["type"] {
		case "init":
			body["type"] = "init_ok"
		case "generate":
			body["type"] = "generate_ok"
			body["id"] = fmt.Sprintf("%s-%d-%d", request.Dest, started, count)
			if broken {
				body["id"] = time.Now().Unix()
			}
			count++
		default:
			body["type"] = "error"
			body["code"] = 10
		}
		if err := answers.Encode(message{request.Dest, request.Src, body}); err != nil {
			os.Exit(1)
		}
	}
}
