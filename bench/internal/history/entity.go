package history

import (
	"encoding/json"
	"fmt"
	"hash/crc64"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// testEntity is the entity that clients write and read. Its Twin field is a copy of Value, and its
// Filler field is derived from Name and Value, so that partial updates and corruption can be
// detected.
type testEntity struct {
	UUID   string `json:"uuid,omitempty"`
	Name   string `json:"name"`
	Value  uint64 `json:"value"`
	Filler string `json:"filler"`
	Twin   uint64 `json:"twin"`
}

// entityOf returns the entity that results from writing value to the named key. The length of its
// Filler field depends on the value, so that versions also differ in size on disk.
func entityOf(name string, value uint64) testEntity {
	sum := crc64.Checksum(fmt.Appendf(nil, "%s/%d", name, value), crc64.MakeTable(crc64.ECMA))
	return testEntity{Name: name, Value: value, Filler: strings.Repeat(fmt.Sprintf("%x", sum), int(4+value%7)), Twin: value}
}

func encodeEntity(name string, value uint64) []byte {
	encoded, err := json.Marshal(entityOf(name, value))
	if err != nil {
		panic(fmt.Sprintf("marshal entity: %v", err)) // Strings and numbers can always be encoded.
	}
	return encoded
}

func parseEntity(raw json.RawMessage) (testEntity, error) {
	var e testEntity
	if err := json.Unmarshal(raw, &e); err != nil {
		return e, fmt.Errorf("decode %.200q: %w", raw, err)
	}
	want := entityOf(e.Name, e.Value)
	want.UUID = e.UUID
	if e.UUID == "" || e.Value == Absent || e != want {
		return e, fmt.Errorf("entity %q is inconsistent: %.300q", e.Name, raw)
	}
	return e, nil
}

// parseSingleEntity decodes a response that must contain exactly one entity with the given name.
func parseSingleEntity(resp []byte, name string) (testEntity, error) {
	var page client.Page
	if err := json.Unmarshal(resp, &page); err != nil {
		return testEntity{}, fmt.Errorf("decode response %.200q: %w", resp, err)
	}
	if len(page.Entities) != 1 {
		return testEntity{}, fmt.Errorf("response has %d entities, want 1", len(page.Entities))
	}
	e, err := parseEntity(page.Entities[0])
	if err != nil {
		return e, err
	}
	if e.Name != name {
		return e, fmt.Errorf("response contains entity %s, want %s", e.Name, name)
	}
	return e, nil
}

// errorCode returns the "error" field of a response body, or "" if there is none.
func errorCode(resp []byte) string {
	var page client.Page
	_ = json.Unmarshal(resp, &page) // A body that is not valid JSON has no error code.
	return page.Error
}
