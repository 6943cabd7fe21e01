package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/storage/entity"
)

var sampleCluster = entity.ID{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}

func sampleFile(tb testing.TB) []byte {
	file, err := encodeSegment(sampleCluster, 3, &Segment{Protocol: 11, Previous: Hash{0xaa, 0xbb}, Entries: []*raft.Log{
		{Index: 7, Term: 1, Type: raft.LogConfiguration, Data: []byte("servers")},
		{Index: 8, Term: 2, Type: raft.LogNoop, AppendedAt: time.Unix(1_800_000_000, 1)},
		{Index: 9, Term: 2, Data: bytes.Repeat([]byte("command "), 8), Extensions: []byte("x"), AppendedAt: time.Unix(1_800_000_001, 0)},
	}})
	if err != nil {
		tb.Fatal(err)
	}
	return file
}

func describe(tb testing.TB, file []byte) string {
	s, err := decodeSegment(sampleCluster, 3, file)
	if err != nil {
		tb.Fatal(err)
	}
	text := fmt.Sprintf("header %x\nprotocol %d, previous %x\n", file[:segmentHeaderSize], s.Protocol, s.Previous[:])
	for _, e := range s.Entries {
		hash := HashEntry(e)
		text += fmt.Sprintf("%d %d %v %s %q %q %x\n", e.Index, e.Term, e.Type, e.AppendedAt.UTC().Format(time.RFC3339Nano), e.Extensions, e.Data, hash[:])
	}
	return text
}

// TestSegmentFormatIsStable verifies that a stored segment remains readable, and that a new segment
// has the same contents. The compressed bytes may differ between versions of the compressor.
func TestSegmentFormatIsStable(t *testing.T) {
	text, err := os.ReadFile("testdata/segment-1.hex")
	if err != nil {
		t.Fatalf("%v; the current encoding is %x", err, sampleFile(t))
	}
	stored, err := hex.DecodeString(strings.TrimSpace(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	goldentest.Compare(t, "segment.golden", describe(t, stored))
	if got, want := describe(t, sampleFile(t)), describe(t, stored); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestMetadataFormatIsStable(t *testing.T) {
	at := time.Date(2027, 1, 5, 9, 41, 7, 5, time.UTC)
	dir := Dir(t.TempDir())
	var got []byte
	for _, value := range []any{
		Timeline{Name: "not stored", Format: 1, Started: at, Index: 2, GapSince: at.Add(-time.Hour)},
		Index{Format: 1, Bytes: 2, Partitions: []Section{{Partition: 3, Timeline: "t", Applied: 4, Read: at, Offset: 5, Size: 6}}},
	} {
		if err := putJSON(t.Context(), dir, "file", value); err != nil {
			t.Fatal(err)
		}
		text, err := readFile(t.Context(), dir, "file", maxMetadataBytes)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, text...)
	}
	goldentest.Compare(t, "metadata.golden", string(got))
}

func TestCorruptSegmentIsRejected(t *testing.T) {
	file := sampleFile(t)
	for i := range file {
		flipped := slices.Clone(file)
		flipped[i] ^= 1
		for _, bad := range [][]byte{flipped, file[:i]} {
			if _, err := decodeSegment(sampleCluster, 3, bad); !fault.Is(err, fault.Corrupt) {
				t.Fatalf("byte %d: got error %v, want Corrupt", i, err)
			}
		}
	}
	if _, err := decodeSegment(sampleCluster, 4, file); !fault.Is(err, fault.Corrupt) {
		t.Errorf("segment of another partition: got error %v, want Corrupt", err)
	}
	if _, err := encodeSegment(sampleCluster, 3, &Segment{Entries: []*raft.Log{{Index: 1}, {Index: 3}}}); err == nil {
		t.Error("encoded a segment with a missing entry")
	}
}

// FuzzDecodeSegment adds a valid checksum to its input, so that the input reaches the parser.
func FuzzDecodeSegment(f *testing.F) {
	file := sampleFile(f)
	f.Add(file[:len(file)-sha256.Size])
	f.Fuzz(func(t *testing.T, content []byte) {
		sum := sha256.Sum256(content)
		s, err := decodeSegment(sampleCluster, 3, slices.Concat(content, sum[:]))
		if err != nil {
			if !fault.Is(err, fault.Corrupt) {
				t.Fatalf("got error %v, want Corrupt", err)
			}
			return
		}
		again, err := encodeSegment(sampleCluster, 3, s)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := describe(t, again), describe(t, slices.Concat(content, sum[:])); got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
	})
}
