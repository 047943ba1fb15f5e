// A recorder of histories for `splitbrain check`. Copy this file into your package; it needs Go 1.18.
package main

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// ErrMismatch means that a cas found another value.
var ErrMismatch = errors.New("mismatch")

// ErrDefinite marks the error of an operation that can never take effect: fmt.Errorf("%w: %v", ErrDefinite, err).
var ErrDefinite = errors.New("rejected")

// Recorder writes each event at once, so a killed process leaves a usable file. Goroutines may share it.
type Recorder struct {
	mutex  sync.Mutex
	file   *os.File
	start  time.Time
	index  int
	timeNs int64
}

// Client is a session and lock owner with one operation at a time. Give each goroutine its own. It stays the same
// session after an error, so take a new one if your system ends a session with its connection.
type Client struct {
	recorder   *Recorder
	process    int
	hasProcess bool
}

type recorderError struct{ error }

func (e recorderError) Unwrap() error { return e.error }

type event struct {
	Index   int    `json:"index"`
	TimeNs  int64  `json:"time_ns"`
	Process int    `json:"process"`
	Type    string `json:"type"`
	F       string `json:"f"`
	Key     any    `json:"key"`
	Value   any    `json:"value"`
	Error   string `json:"error,omitempty"`
}

// NewRecorder creates a history for a model such as "kv". Fields such as "assume=irrelevant-results" go into its header.
func NewRecorder(path, model string, fields ...string) (*Recorder, error) {
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	r := &Recorder{file: file, start: time.Now()}
	header := map[string]any{"splitbrain": "history", "version": 1, "model": model}
	if len(fields) > 0 {
		header["fields"] = fields
	}
	r.write(header)
	return r, nil
}

// Close closes the file.
func (r *Recorder) Close() error {
	return r.file.Close()
}

// Client returns a new session.
func (r *Recorder) Client() *Client {
	return &Client{recorder: r}
}

// Call records an operation that has a result, such as a read. After an error the outcome is unknown, unless the
// error wraps ErrDefinite or ErrMismatch. If JSON would lose part of a value, Call records that and panics.
func (c *Client) Call(f string, key, value any, request func() (any, error)) (any, error) {
	e := event{Type: "invoke", F: f}
	var err error
	if e.Key, err = encodeLosslessly(key); err == nil {
		e.Value, err = encodeLosslessly(value)
	}
	if err != nil && value != nil {
		e.Value = []any{} // a write needs a value, and a transaction a list
	}
	c.record(e)
	e.Type, e.Error = "info", "panic: the goroutine exited"
	defer func() {
		cause := recover()
		if own, isOwn := cause.(recorderError); isOwn {
			e.Error = "RecorderError: " + own.Error()
		} else if cause != nil {
			e.Error = fmt.Sprintf("panic: %v", cause)
		}
		c.record(e)
		if cause != nil {
			panic(cause)
		}
	}()
	if err != nil {
		e.Type = "fail" // nothing was sent
		panic(recorderError{err})
	}

	result, err := request()
	switch {
	case err == nil:
		encoded, err := encodeLosslessly(result)
		if err != nil {
			panic(recorderError{err})
		}
		e.Type, e.Value, e.Error = "ok", encoded, ""
	case errors.Is(err, ErrMismatch):
		e.Type, e.Error = "fail", ErrMismatch.Error()
	case errors.Is(err, ErrDefinite):
		e.Type, e.Error = "fail", describeError(err)
	default:
		e.Error = describeError(err)
	}
	return result, err
}

// Update records an operation that has no result, such as a write.
func (c *Client) Update(f string, key, value any, request func() error) error {
	_, err := c.Call(f, key, value, func() (any, error) { return value, request() })
	return err
}

func (c *Client) record(e event) {
	r := c.recorder
	r.mutex.Lock()
	defer r.mutex.Unlock()
	if !c.hasProcess {
		c.process, c.hasProcess = r.index, true
	}
	r.timeNs++ // equal times would count as concurrent
	if now := time.Since(r.start).Nanoseconds(); now > r.timeNs {
		r.timeNs = now
	}
	e.Index, e.TimeNs, e.Process = r.index, r.timeNs, c.process
	r.write(e)
	r.index++
}

func (r *Recorder) write(line any) {
	if err := json.NewEncoder(r.file).Encode(line); err != nil {
		panic(err) // a history with a missing event could get a wrong verdict
	}
}

// programErrorType matches the types of programming and decoding errors.
var programErrorType = regexp.MustCompile(`^(runtime|strconv|json|xml|hex)\.|Syntax|Pars|Decod|Unmarshal|Corrupt|Checksum`)

// describeError puts the type of a programming or decoding error before the message, even if that error is wrapped.
// Other errors keep their text, which declarations such as "absent=not found" match.
func describeError(err error) string {
	text := err.Error()
	for chain := []error{err}; len(chain) > 0; chain = chain[1:] {
		cause := chain[0]
		if name := strings.TrimPrefix(fmt.Sprintf("%T", cause), "*"); programErrorType.MatchString(name) {
			if !strings.Contains(text, cause.Error()) {
				text += ": " + cause.Error()
			}
			return name + ": " + text
		}
		switch wrapper := cause.(type) {
		case interface{ Unwrap() error }:
			chain = append(chain, wrapper.Unwrap())
		case interface{ Unwrap() []error }:
			chain = append(chain, wrapper.Unwrap()...)
		}
	}
	return text
}

// encodeLosslessly rejects a value whose JSON could equal that of another value, since a stale read would then pass.
func encodeLosslessly(value any) (json.RawMessage, error) {
	encoded, err := json.Marshal(value) // first, because it detects cycles
	if err == nil {
		err = findLoss(reflect.ValueOf(value))
	}
	if err != nil {
		return nil, fmt.Errorf("a %T cannot be recorded (%w); convert it to numbers, []byte or a map", value, err)
	}
	return encoded, nil
}

func findLoss(value reflect.Value) (err error) {
	kind := value.Kind()
	if kind == reflect.Pointer || kind == reflect.Interface {
		return findLoss(value.Elem())
	}
	switch marshaler := marshalerOf(value).(type) {
	case json.Marshaler:
		return findPromotedMarshaler(value)
	case encoding.TextMarshaler:
		if text, _ := marshaler.MarshalText(); !utf8.Valid(text) {
			return fmt.Errorf("%.20q is not UTF-8", text)
		}
		return findPromotedMarshaler(value)
	}
	switch kind {
	case reflect.String:
		if !utf8.ValidString(value.String()) {
			return fmt.Errorf("%.20q is not UTF-8", value.String())
		}
	case reflect.Slice, reflect.Array:
		isBytes := value.Type().Elem().Kind() == reflect.Uint8
		for i := 0; i < value.Len() && !isBytes && err == nil; i++ {
			err = findLoss(value.Index(i))
		}
	case reflect.Map:
		for entry := value.MapRange(); err == nil && entry.Next(); {
			if err = findLoss(entry.Key()); err == nil {
				err = findLoss(entry.Value())
			}
		}
	case reflect.Struct:
		return findLostField(value, map[string]bool{})
	}
	return err
}

// marshalerOf returns the receiver on which encoding/json would call MarshalJSON or MarshalText, or nil.
func marshalerOf(value reflect.Value) any {
	if !value.IsValid() || !value.CanInterface() {
		return nil
	}
	if value.CanAddr() && value.Kind() != reflect.Pointer {
		value = value.Addr()
	}
	switch value.Interface().(type) {
	case json.Marshaler, encoding.TextMarshaler:
		return value.Interface()
	}
	return nil
}

// findPromotedMarshaler finds an embedded field such as time.Time, whose encoding replaces that of the whole struct.
func findPromotedMarshaler(value reflect.Value) error {
	for i := 0; value.Kind() == reflect.Struct && value.NumField() > 1 && i < value.NumField(); i++ {
		if field := value.Type().Field(i); field.Anonymous && marshalerOf(value.Field(i)) != nil {
			whole, _ := json.Marshal(marshalerOf(value))
			if part, _ := json.Marshal(marshalerOf(value.Field(i))); string(part) == string(whole) {
				return fmt.Errorf("JSON omits all fields but %s", field.Name)
			}
		}
	}
	return nil
}

// findLostField finds a field that is unexported, tagged "-", or named like another one after embedding.
func findLostField(value reflect.Value, names map[string]bool) (err error) {
	for i := 0; i < value.NumField() && err == nil; i++ {
		field, member := value.Type().Field(i), reflect.Indirect(value.Field(i))
		tag := field.Tag.Get("json")
		name, _, _ := strings.Cut(tag, ",")
		isInlined := field.Anonymous && name == "" && member.Kind() == reflect.Struct
		if name == "" {
			name = field.Name
		}
		isOmitted := tag == "-" || !(field.IsExported() || isInlined)
		switch {
		case isOmitted && value.Field(i).IsZero(): // such as an unused cache
		case isOmitted || names[name]:
			err = fmt.Errorf("JSON omits the field %s", field.Name)
		case isInlined:
			names[name] = true
			err = findLostField(member, names)
		default:
			names[name] = true
			err = findLoss(member)
		}
	}
	return err
}
