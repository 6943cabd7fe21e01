package fake

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
)

// Fault selects a way in which the fake server misbehaves.
type Fault string

// Faults that the fake server can simulate.
const (
	None              Fault = ""
	LoseWrites        Fault = "lose"   // acknowledges some writes without writing them to the journal
	PartialUpdates    Fault = "half"   // corrupts one property when it writes some updates to the journal
	DuplicateNames    Fault = "twice"  // does not check names for uniqueness
	SkipEntities      Fault = "skip"   // omits an entity between two pages
	RepeatEntities    Fault = "repeat" // returns an entity again on the next page
	WrongEntity       Fault = "wrong"  // returns the wrong entity for some reads
	IgnoreCorruption  Fault = "torn"   // treats a corrupt journal line as the end of the journal
	DropWrites        Fault = "drop"   // acknowledges some writes without applying them
	StaleReads        Fault = "stale"  // returns the previous version of an entity for some linearizable reads
	UnderstateAge     Fault = "young"  // returns stale data that is older than the staleness header claims
	NoStaleReads      Fault = "strict" // treats stale reads as ordinary reads and omits the staleness header
	DropResponses     Fault = "mute"   // applies some writes without responding, which violates no guarantee
	IgnoreIdempotency Fault = "forget" // drops some responses, and then treats the client's retry as a new write
	WrongCount        Fault = "count"  // reports collection counts that are too high by one
	FailCheck         Fault = "dirty"  // makes Check fail
)

// faultInterval is the number of operations between two occurrences of an intermittent fault.
const faultInterval = 37

type object map[string]json.RawMessage

// item is a stored entity.
type item struct {
	seq        int
	collection string
	id, name   string
	body       object
	before     object // entity body before the most recent write
}

// change is one journal entry.
type change struct {
	Collection string `json:"collection"`
	Seq        int    `json:"seq"`
	ID         string `json:"id"`
	Body       object `json:"body"`          // new entity body; null for a deletion
	Key        string `json:"key,omitempty"` // idempotency key of the request
}

// store holds the entities in memory and appends every change to a journal.
type store struct {
	mu      sync.Mutex
	fault   Fault
	journal *os.File // nil if nothing is persisted
	writes  int
	seq     int
	order   map[string][]*item // entities of each collection, sorted by seq
	byID    map[string]*item   // entities by collection and ID
	byName  map[string]*item   // entities by collection and name; the newest wins for duplicate names
	key     string             // idempotency key of the current request
	done    map[string]object  // result of each completed write, keyed by idempotency key
}

func openStore(path string, fault Fault) (*store, error) {
	s := &store{fault: fault, order: map[string][]*item{}, byID: map[string]*item{}, byName: map[string]*item{}, done: map[string]object{}}
	if path == "" {
		return s, nil
	}
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	// The last journal line may be incomplete if the server was killed. That write was never
	// acknowledged, so discard the line before appending to the journal.
	whole := old[:bytes.LastIndexByte(old, '\n')+1]
	if err := s.replay(whole); err != nil {
		return nil, err
	}
	s.journal, err = os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	return s, s.journal.Truncate(int64(len(whole)))
}

// replay applies the journal to the store. It returns an error if the journal is corrupt.
func (s *store) replay(journal []byte) error {
	for line := range bytes.Lines(journal) {
		c, err := parseLine(line)
		if err != nil && s.fault == IgnoreCorruption {
			return nil
		} else if err != nil {
			return fmt.Errorf("replay journal: %w", err)
		}
		s.apply(c)
	}
	return nil
}

// appendLine appends a journal line to dst. The line consists of the change's CRC-32 in hexadecimal
// and the change as JSON.
func appendLine(dst []byte, c *change) ([]byte, error) {
	encoded, err := json.Marshal(c)
	if err != nil {
		return dst, err
	}
	dst = fmt.Appendf(dst, "%08x ", crc32.ChecksumIEEE(encoded))
	return append(append(dst, encoded...), '\n'), nil
}

func parseLine(line []byte) (c change, err error) {
	sum, encoded, ok := bytes.Cut(bytes.TrimSuffix(line, []byte{'\n'}), []byte{' '})
	if !ok || string(sum) != fmt.Sprintf("%08x", crc32.ChecksumIEEE(encoded)) {
		return c, errors.New("corrupt line: checksum mismatch")
	}
	return c, json.Unmarshal(encoded, &c)
}

func text(raw json.RawMessage) string {
	var v string
	if json.Unmarshal(raw, &v) != nil {
		return ""
	}
	return v
}

func key(collection, selector string) string { return collection + "/" + strings.ToLower(selector) }

func (s *store) apply(c change) {
	old := s.byID[key(c.Collection, c.ID)]
	if c.Key != "" && s.fault != IgnoreIdempotency {
		s.done[c.Key] = c.Body
		if c.Body == nil && old != nil {
			s.done[c.Key] = old.body
		}
	}
	if c.Body == nil {
		if old == nil {
			return
		}
		delete(s.byID, key(c.Collection, c.ID))
		if s.byName[key(c.Collection, old.name)] == old {
			delete(s.byName, key(c.Collection, old.name))
		}
		list := s.order[c.Collection]
		i, _ := slices.BinarySearchFunc(list, old.seq, func(e *item, seq int) int { return e.seq - seq })
		s.order[c.Collection] = slices.Delete(list, i, i+1)
		return
	}
	s.seq = max(s.seq, c.Seq)
	if old != nil {
		old.before, old.body = old.body, c.Body
		return
	}
	e := &item{seq: c.Seq, collection: c.Collection, id: c.ID, name: text(c.Body["name"]), body: c.Body}
	// Insert the entity at the position given by its sequence number instead of appending it. If
	// the journal lost the entry that created the entity, the entity first appears in a later
	// update, possibly after entities with higher sequence numbers.
	list := s.order[c.Collection]
	at, _ := slices.BinarySearchFunc(list, e.seq, func(e *item, seq int) int { return e.seq - seq })
	s.order[c.Collection] = slices.Insert(list, at, e)
	s.byID[key(c.Collection, e.id)] = e
	s.byName[key(c.Collection, e.name)] = e
}

// commit journals a change and applies it.
func (s *store) commit(c change) error {
	s.writes++
	inject := s.writes%faultInterval == 0
	if inject && s.fault == DropWrites {
		return nil
	}
	c.Key = s.key
	line := c
	if inject && s.fault == PartialUpdates && c.Body["twin"] != nil {
		line.Body = object{}
		for k, v := range c.Body {
			line.Body[k] = v
		}
		line.Body["twin"] = json.RawMessage("0")
	}
	if s.journal != nil && (!inject || s.fault != LoseWrites) {
		encoded, err := appendLine(nil, &line)
		if err != nil {
			return err
		}
		if _, err := s.journal.Write(encoded); err != nil {
			return err
		}
	}
	s.apply(c)
	return nil
}

func (s *store) find(collection, selector string) *item {
	if e := s.byID[key(collection, selector)]; e != nil {
		return e
	}
	return s.byName[key(collection, selector)]
}

// errDuplicateName indicates that an entity with the same name already exists.
var errDuplicateName = errors.New("name already exists")

func (s *store) create(collection string, body object) (*item, error) {
	name := text(body["name"])
	if s.fault != DuplicateNames && name != "" && s.byName[key(collection, name)] != nil {
		return nil, errDuplicateName
	}
	s.seq++
	id := uuid.Must(uuid.NewV7()).String()
	now := json.RawMessage(fmt.Sprint(time.Now().UnixMilli()))
	body["uuid"] = json.RawMessage(`"` + id + `"`)
	body["created"] = now
	body["modified"] = now
	if err := s.commit(change{Collection: collection, Seq: s.seq, ID: id, Body: body}); err != nil {
		return nil, err
	}
	return &item{body: body}, nil
}

func (s *store) put(collection, selector string, body object) (*item, error) {
	e := s.find(collection, selector)
	if e == nil {
		if body["name"] == nil {
			body["name"] = json.RawMessage(`"` + selector + `"`)
		}
		return s.create(collection, body)
	}
	merged := object{}
	for k, v := range e.body {
		merged[k] = v
	}
	for k, v := range body {
		if k != "uuid" {
			merged[k] = v
		}
	}
	return &item{body: merged}, s.commit(change{Collection: collection, Seq: e.seq, ID: e.id, Body: merged})
}

// page returns up to limit entities, newest first. The cursor is the sequence number after which
// the page starts. The function also returns the cursor of the next page, or 0 if this is the last
// page.
func (s *store) page(collection string, below, limit int) ([]*item, int) {
	list := s.order[collection]
	end := len(list)
	if below > 0 {
		end, _ = slices.BinarySearchFunc(list, below, func(e *item, seq int) int { return e.seq - seq })
	}
	var out []*item
	for i := end - 1; i >= 0 && len(out) < limit; i-- {
		out = append(out, list[i])
	}
	if len(out) < limit || end-len(out) <= 0 {
		return out, 0
	}
	next := out[len(out)-1].seq
	switch s.fault {
	case SkipEntities:
		next--
	case RepeatEntities:
		next++
	}
	return out, next
}
