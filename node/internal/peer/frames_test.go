package peer

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

var sample = greeting{subject: uint64(RaftStream(3, 1)), cluster: entity.ID{15: 9}, id: "a~1"}

// TestVersion2 verifies the constants on which nodes of protocol version 2 must agree. Changing any
// of them requires a new protocol version. The expected public key was computed by an independent
// program.
func TestVersion2(t *testing.T) {
	authority, _, err := newAuthority([]byte("secret"))
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ name, got, want string }{
		{"greeting", hex.EncodeToString(appendGreeting(nil, &sample)), "0000000300000001" + "00000000000000000000000000000009" + "03" + "617e31"},
		{"authority", hex.EncodeToString(authority.RawSubjectPublicKeyInfo), "302a300506032b6570032100" + "041479ec066354aae9dbfd4c600dd68186fc9d6da4f46aeeb730455abfc95874"},
		{"protocol", protocol, "trellis/4"},
		{"name", authorityName, "trellis cluster"},
	} {
		if tc.got != tc.want {
			t.Errorf("%s: got %s, want %s", tc.name, tc.got, tc.want)
		}
	}
}

func TestReadGreetingRejectsMalformedInput(t *testing.T) {
	sent := appendGreeting(nil, &sample)
	for _, tc := range []struct {
		name string
		b    []byte
		want error
	}{
		{"no node id", make([]byte, fixedSize), errMalformed},
		{"nothing", nil, io.EOF},
		{"the end is missing", sent[:len(sent)-1], io.ErrUnexpectedEOF},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if _, err := readGreeting(bytes.NewReader(tc.b)); !errors.Is(err, tc.want) {
				t.Errorf("read: %v, want %v", err, tc.want)
			}
		})
	}
}

// FuzzGreeting verifies that a decoded greeting encodes to the original bytes, and that
// readGreeting consumes no further input.
func FuzzGreeting(f *testing.F) {
	f.Add(appendGreeting(nil, &sample))
	f.Add(append(appendGreeting(nil, &sample), "payload"...))
	f.Add(appendGreeting(nil, &greeting{id: entity.NodeID(strings.Repeat("x", maxIDLen))}))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bytes.NewReader(b)
		g, err := readGreeting(r)
		taken := b[:len(b)-r.Len()]
		if err == nil && !bytes.Equal(appendGreeting(nil, &g), taken) {
			t.Errorf("%x was re-encoded as %x", taken, appendGreeting(nil, &g))
		}
	})
}
