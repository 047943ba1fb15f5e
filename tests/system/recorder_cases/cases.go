// Records one history for each case. Its name starts with the expected outcome of a strict check.
package main

import (
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"time"
)

type hidden struct{ number int }
type base struct{ ID int }
type row struct {
	base
	At time.Time
}
type shadowing struct {
	base
	ID int
}
type stamped struct {
	time.Time
	ID int
}
type wrapper struct{ cause error }

func (w wrapper) Error() string { return "the store failed" }
func (w wrapper) Unwrap() error { return w.cause }

func record(name string, written any, read func() (any, error)) {
	recorder, _ := NewRecorder(name+".jsonl", "kv")
	defer func() { recover() }()
	client := recorder.Client()
	client.Call("read", "x", nil, returning(nil, nil))
	client.Update("write", "x", written, func() error { return nil })
	client.Call("read", "x", nil, returning(written, nil))
	client.Call("read", "x", nil, read)
}

func returning(value any, err error) func() (any, error) {
	return func() (any, error) { return value, err }
}

func main() {
	for name, values := range map[string][2]any{
		"valid-struct":       {row{base: base{1}}, &row{base: base{1}}},
		"valid-big":          {big.NewInt(1), 1},
		"invalid-struct":     {row{base: base{1}}, row{base: base{2}}},
		"invalid-bytes":      {[]byte{0xff}, []byte{0xfe}},
		"invalid-large":      {uint64(math.MaxUint64), uint64(math.MaxUint64 - 1)},
		"refused-unexported": {[]any{hidden{1}}, []any{hidden{2}}},
		"refused-shadowed":   {shadowing{base{1}, 0}, shadowing{base{2}, 0}},
		"refused-promoted":   {stamped{ID: 1}, stamped{ID: 2}},
		"refused-text":       {"\ufffd", "\xfe"},
		"refused-key":        {map[string]int{"\xff": 1}, map[string]int{"\xfe": 1}},
		"refused-nan":        {1, math.NaN()},
	} {
		record(name, values[0], returning(values[1], nil))
	}
	record("valid-driver", 1, returning(nil, errors.New("not leader")))
	record("refused-wrapper", 1, returning(nil, wrapper{json.Unmarshal([]byte("{"), new(any))}))
	record("refused-panic", 1, func() (any, error) { panic("no row") })

	recorder, _ := NewRecorder("valid-owner.jsonl", "owned-mutex")
	client := recorder.Client()
	client.Update("acquire", "a", nil, func() error { return nil })
	client.Update("acquire", "b", nil, func() error { return errors.New("timeout") })
	client.Update("release", "a", nil, func() error { return nil })
}
