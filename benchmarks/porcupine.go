// Porcupine's check of one history, as a program for file_to_verdict.py.
//
// Usage: porcupine MODEL INITIAL [records|dated|table|joined] < FILE, which prints valid or invalid; or porcupine --version.
//
// The models are written as Porcupine's own examples are: a struct for what was asked, one for the answer.
// Each has a partition and a hash function. Events are taken in the order of their lines, unless they are joined logs.
package main

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"hash/maphash"
	"iter"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"sort"
	"strconv"
	"time"

	"github.com/anishathalye/porcupine"
)

const nothing = math.MinInt64 // the null value, and what nobody knows

type line struct {
	Process json.RawMessage
	Type    string
	F       string
	Key     json.RawMessage
	Value   json.RawMessage
	Error   string
	Time    int64

	Revision int
}

type input struct {
	f    string
	key  string
	a, b int
	text string
}

type output struct {
	unknown bool
	refused bool
	flag    bool
	value   int
	text    string

	revision int
}

var silent bool    // a read of null says nothing
var byElement bool // the argument is the key

func stepRegister(state, in, out interface{}) (bool, interface{}) {
	st, inp, o := state.(int), in.(input), out.(output)
	switch inp.f {
	case "read":
		return o.unknown || o.value == st || (silent && o.value == nothing), state
	case "write":
		return true, inp.a
	}
	if o.refused {
		return st != inp.a, state
	}
	if st == inp.a {
		return true, inp.b
	}
	return o.unknown, state
}

func stepString(state, in, out interface{}) (bool, interface{}) {
	st, inp, o := state.(string), in.(input), out.(output)
	switch inp.f {
	case "get":
		return o.unknown || o.text == st, state
	case "put":
		return true, inp.text
	}
	return true, st + inp.text
}

func stepCounter(state, in, out interface{}) (bool, interface{}) {
	st, inp, o := state.(int), in.(input), out.(output)
	switch inp.f {
	case "read":
		return o.unknown || o.value == st, state
	case "subtract":
		return true, st - inp.a
	}
	return true, st + inp.a
}

func stepAddAndGet(state, in, out interface{}) (bool, interface{}) {
	after, o := state.(int)+in.(input).a, out.(output)
	return o.unknown || o.value == after, after
}

// stepMember has the state of one element of a set: 1 if it is a member.
func stepMember(state, in, out interface{}) (bool, interface{}) {
	st, o := state.(int), out.(output)
	switch in.(input).f {
	case "add":
		return o.unknown || o.flag == (st == 0), 1
	case "remove":
		return o.unknown || o.flag == (st == 1), 0
	}
	return o.unknown || o.flag == (st == 1), state
}

type revised struct{ value, revision int }

// stepRevisions supports reads and writes that all return.
func stepRevisions(state, in, out interface{}) (bool, interface{}) {
	st, inp, o := state.(revised), in.(input), out.(output)
	if inp.f == "read" {
		return st == revised{o.value, o.revision}, state
	}
	return o.revision > st.revision, revised{inp.a, o.revision}
}

func stepConditionalPuts(state, in, out interface{}) (bool, interface{}) {
	st, inp, o := state.(int), in.(input), out.(output)
	after, result := st, st
	switch {
	case inp.f == "store":
		after, result = inp.a, inp.a
	case inp.f == "bump":
		after, result = st+inp.a, st+inp.a
	case inp.f == "put-if" && st == inp.a:
		after = inp.b
	}
	return o.unknown || o.value == result, after
}

type holders [3]int // sorted; 0 is a free permit

func stepSemaphore(state, in, out interface{}) (bool, interface{}) {
	st, inp, o := state.(holders), in.(input), out.(output)
	place := slices.Index(st[:], inp.a)
	switch {
	case inp.f == "take" && place < 0 && st[0] == 0:
		st[0] = inp.a
	case inp.f == "give" && place >= 0:
		st[place] = 0
	default:
		return o.unknown || o.value == 0, state
	}
	slices.Sort(st[:])
	return o.unknown || o.value == 1, st
}

var seed = maphash.MakeSeed()

func hash(state interface{}) uint64 {
	const odd = 0x9e3779b97f4a7c15
	switch st := state.(type) {
	case string:
		return maphash.String(seed, st)
	case revised:
		return (uint64(st.value)*odd + uint64(st.revision)) * odd
	case holders:
		return ((uint64(st[0])*odd+uint64(st[1]))*odd + uint64(st[2])) * odd
	}
	return uint64(state.(int)) * odd
}

// records reads completed string operations, one on each line.
func records[T any](nanoseconds func(T) int64) []porcupine.Operation {
	var found []porcupine.Operation
	for decoder := json.NewDecoder(bufio.NewReaderSize(os.Stdin, 1<<20)); decoder.More(); {
		var r struct {
			ClientId      int
			Call, Return  T
			Input, Output struct{ Op, Key, Value string }
		}
		if err := decoder.Decode(&r); err != nil {
			panic(err)
		}
		found = append(found, porcupine.Operation{
			ClientId: r.ClientId, Call: nanoseconds(r.Call), Return: nanoseconds(r.Return),
			Input:  input{f: r.Input.Op, key: r.Input.Key, text: r.Input.Value},
			Output: output{text: r.Output.Value},
		})
	}
	return found
}

// table reads the same as CSV, with the columns client, op, key, value, start and end.
func table() (found []porcupine.Operation) {
	rows := csv.NewReader(bufio.NewReaderSize(os.Stdin, 1<<20))
	rows.ReuseRecord = true
	_, _ = rows.Read()
	for row, err := rows.Read(); err == nil; row, err = rows.Read() {
		client, _ := strconv.Atoi(row[0])
		start, _ := strconv.ParseInt(row[4], 10, 64)
		end, _ := strconv.ParseInt(row[5], 10, 64)
		found = append(found, porcupine.Operation{
			ClientId: client, Call: start, Return: end,
			Input: input{f: row[1], key: row[2], text: row[3]}, Output: output{text: row[3]},
		})
	}
	return found
}

func recordsByKey(history []porcupine.Operation) (found [][]porcupine.Operation) {
	parts := make(map[string][]porcupine.Operation)
	for _, operation := range history {
		key := operation.Input.(input).key
		parts[key] = append(parts[key], operation)
	}
	for _, part := range parts {
		found = append(found, part)
	}
	return found
}

func byKey(history []porcupine.Event) [][]porcupine.Event {
	parts := make(map[string][]porcupine.Event)
	match := make(map[int]string)
	for _, event := range history {
		if event.Kind == porcupine.CallEvent {
			match[event.Id] = event.Value.(input).key
		}
		key := match[event.Id]
		parts[key] = append(parts[key], event)
	}
	keys := make([]string, 0, len(parts))
	for key := range parts {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	found := make([][]porcupine.Event, 0, len(keys))
	for _, key := range keys {
		found = append(found, parts[key])
	}
	return found
}

// number reads an integer, alone or as the only element of a list.
func number(raw json.RawMessage) int {
	value, err := strconv.Atoi(string(bytes.Trim(raw, "[]")))
	if err != nil {
		return nothing
	}
	return value
}

func text(raw json.RawMessage) string {
	value := ""
	_ = json.Unmarshal(raw, &value)
	return value
}

func asked(l line) input {
	in := input{f: l.F, key: string(l.Key)}
	if byElement {
		in.key = string(l.Value)
	}
	switch l.F {
	case "cas", "put-if":
		var pair []json.RawMessage
		_ = json.Unmarshal(l.Value, &pair)
		in.a, in.b = number(pair[0]), number(pair[1])
	case "put", "append":
		in.text = text(l.Value)
	default:
		in.a = number(l.Value)
	}
	return in
}

func inLineOrder(yield func(line) bool) {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(make([]byte, 1<<20), 1<<30)
	for lines.Scan() {
		var l line
		if err := json.Unmarshal(lines.Bytes(), &l); err != nil {
			panic(err)
		}
		if !yield(l) {
			return
		}
	}
}

// events pairs the lines. What failed never happened; what nobody knows returns last, but a read at once.
func events(lines iter.Seq[line]) []porcupine.Event {
	var found []porcupine.Event
	failed := make(map[int]bool)
	open := make(map[string]int)
	calls := make(map[int]input)
	count := 0
	for l := range lines {
		process := string(l.Process)
		if l.Type == "invoke" {
			calls[count] = asked(l)
			found = append(found, porcupine.Event{Kind: porcupine.CallEvent, Value: calls[count], Id: count})
			open[process] = count
			count++
			continue
		}
		id := open[process]
		read := l.F == "read" || l.F == "get"
		if l.Type == "info" && !read {
			continue
		}
		delete(open, process)
		out := output{unknown: l.Type != "ok", revision: l.Revision, flag: string(l.Value) == "true"}
		if l.Type == "fail" && l.F == "cas" && l.Error == "mismatch" && !silent {
			out = output{refused: true}
		} else if l.Type == "fail" {
			failed[id] = true
			continue
		}
		if l.F == "get" {
			out.text = text(l.Value)
		} else if read || l.F == "add" || bytes.HasPrefix(l.Value, []byte("[")) && l.F != "cas" {
			out.value = number(l.Value)
		}
		found = append(found, porcupine.Event{Kind: porcupine.ReturnEvent, Value: out, Id: id})
	}
	returned := make(map[int]bool)
	kept := found[:0]
	for _, event := range found {
		if !failed[event.Id] {
			kept = append(kept, event)
			if event.Kind == porcupine.ReturnEvent {
				returned[event.Id] = true
			}
		}
	}
	for id := 0; id < count; id++ {
		if !failed[id] && !returned[id] {
			kept = append(kept, porcupine.Event{Kind: porcupine.ReturnEvent, Value: output{unknown: true}, Id: id})
		}
	}
	return kept
}

func main() {
	if os.Args[1] == "--version" {
		info, _ := debug.ReadBuildInfo()
		fmt.Println(info.Deps[0].Path, info.Deps[0].Version, info.GoVersion)
		return
	}
	name, initial := os.Args[1], os.Args[2]
	silent = name == "register" || name == "cas-register"
	byElement = name == "set-with-results"
	start := number(json.RawMessage(initial))
	model := porcupine.Model{
		PartitionEvent: byKey,
		Init:           func() interface{} { return start },
		Step:           stepRegister,
		Partition:      recordsByKey,
		Hash:           hash,
	}
	if name == "string-kv" {
		model.Init, model.Step = func() interface{} { return text(json.RawMessage(initial)) }, stepString
	} else if name == "counter" {
		model.Init, model.Step = func() interface{} { return 0 }, stepCounter
	} else if name == "add-and-get" {
		model.Init, model.Step = func() interface{} { return 0 }, stepAddAndGet
	} else if byElement {
		model.Init, model.Step = func() interface{} { return 0 }, stepMember
	} else if name == "revision-register" {
		model.Init, model.Step = func() interface{} { return revised{nothing, 0} }, stepRevisions
	} else if name == "ConditionalPuts" {
		model.Init, model.Step = func() interface{} { return 0 }, stepConditionalPuts
	} else if name == "Semaphore" {
		model.Init, model.Step = func() interface{} { return holders{} }, stepSemaphore
	}
	var valid bool
	switch os.Args[len(os.Args)-1] {
	case "records":
		valid = porcupine.CheckOperations(model, records(func(t int64) int64 { return t }))
	case "dated":
		valid = porcupine.CheckOperations(model, records(time.Time.UnixNano))
	case "table":
		valid = porcupine.CheckOperations(model, table())
	case "joined":
		sorted := slices.SortedFunc(inLineOrder, func(a, b line) int { return cmp.Compare(a.Time, b.Time) })
		valid = porcupine.CheckEvents(model, events(slices.Values(sorted)))
	default:
		valid = porcupine.CheckEvents(model, events(inLineOrder))
	}
	if valid {
		fmt.Println("valid")
	} else {
		fmt.Println("invalid")
	}
}
