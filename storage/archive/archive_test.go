package archive_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
)

var manifest = archive.Manifest{
	Cluster: entity.ID{1, 2, 3}.String(), Created: time.UnixMilli(1700000000123).UTC(), Partitions: 2, Version: "1.2.3",
}

// content is a reader for a partition's data in tests. Its Close method decrements the count of
// open readers, so that tests can detect a leak.
type content struct {
	io.Reader
	open *int
}

func (c content) Close() error { *c.open--; return nil }

func section(text string, open *int) archive.Section {
	*open++
	return archive.Section{ReadCloser: content{strings.NewReader(text), open}, Size: int64(len(text))}
}

func partitionData(p entity.Partition) string {
	return strings.Repeat(string(rune('a'+p)), 10+100*int(p))
}

func write(t testing.TB) []byte {
	t.Helper()
	open := 0
	w := archive.NewWriter(manifest, func(p entity.Partition) (archive.Section, error) {
		if open != 0 {
			t.Errorf("partition %d was opened while another was still open", p)
		}
		return section(partitionData(p), &open), nil
	})
	b, err := io.ReadAll(iotest.OneByteReader(w))
	if err = errors.Join(err, w.Close()); err != nil || open != 0 {
		t.Fatalf("%d open, %v", open, err)
	}
	return b
}

func read(r io.Reader) (map[entity.Partition]string, error) {
	a, err := archive.NewReader(r)
	if err != nil {
		return nil, err
	}
	got := map[entity.Partition]string{}
	for {
		p, err := a.Next()
		if errors.Is(err, io.EOF) {
			return got, nil
		}
		if err != nil {
			return nil, err
		}
		b, err := io.ReadAll(a)
		if err != nil {
			return nil, err
		}
		got[p] = string(b)
	}
}

func TestRoundTrip(t *testing.T) {
	b := write(t)
	got, err := read(iotest.HalfReader(bytes.NewReader(b)))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[entity.Partition]string{0: partitionData(0), 1: partitionData(1), 2: partitionData(2)}, got); diff != "" {
		t.Error(diff)
	}
}

// TestAllCorruptionIsDetected verifies that reading an archive fails if any byte is modified, if
// the archive is truncated at any length, or if a byte is appended.
func TestAllCorruptionIsDetected(t *testing.T) {
	b := write(t)
	for i := 0; i < len(b); i += testscale.Pick(5, 1) {
		b[i] ^= 0x10
		if _, err := read(bytes.NewReader(b)); err == nil {
			t.Errorf("modification of byte %d was not detected", i)
		}
		b[i] ^= 0x10
		if _, err := read(bytes.NewReader(b[:i])); !fault.Is(err, fault.Corrupt) {
			t.Errorf("input truncated to %d bytes: unexpected result %v", i, err)
		}
	}
	if _, err := read(bytes.NewReader(append(b, 0))); err == nil {
		t.Error("trailing byte was not detected")
	}
}

// TestIncompleteArchiveIsRejected verifies that Writer does not produce a valid archive if a
// partition cannot be opened or is shorter than its declared size. Writer must still close every
// partition that it opened.
func TestIncompleteArchiveIsRejected(t *testing.T) {
	broken := errors.New("broken")
	for name, next := range map[string]func(entity.Partition, *int) (archive.Section, error){
		"missing": func(p entity.Partition, open *int) (archive.Section, error) {
			if p == 2 {
				return archive.Section{}, broken
			}
			return section("x", open), nil
		},
		"short": func(p entity.Partition, open *int) (archive.Section, error) {
			s := section("x", open)
			if p == 2 {
				s.Size = 5
			}
			return s, nil
		},
	} {
		open := 0
		w := archive.NewWriter(manifest, func(p entity.Partition) (archive.Section, error) { return next(p, &open) })
		b, err := io.ReadAll(w)
		if err == nil || w.Close() != nil || open != 0 {
			t.Errorf("%s: %d open, %v", name, open, err)
		}
		if _, err := read(bytes.NewReader(b)); !fault.Is(err, fault.Corrupt) {
			t.Errorf("%s: read as %v", name, err)
		}
	}
}

// TestTarListsABackup verifies that the archive has descriptive file names and a standard tar
// footer. Without the footer, other tar programs would consider the archive truncated.
func TestTarListsABackup(t *testing.T) {
	b := write(t)
	if len(b)%512 != 0 || !bytes.HasSuffix(b, make([]byte, 2*512)) {
		t.Errorf("%d bytes, which do not end in two blocks of zeros", len(b))
	}
	var names []string
	for r := tar.NewReader(bytes.NewReader(b)); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, h.Name)
	}
	want := []string{"manifest.json", "partition-1.snapshot", "partition-2.snapshot", "system.snapshot", "sha256"}
	if diff := cmp.Diff(want, names); diff != "" {
		t.Error(diff)
	}
}

// TestOtherFormatsAreRejected verifies that the error explains how to restore a backup in a
// different format.
func TestOtherFormatsAreRejected(t *testing.T) {
	newer := bytes.Replace(write(t), []byte(`"format": 4`), []byte(`"format": 5`), 1)
	for text, want := range map[string]string{
		"TRLBACK1" + strings.Repeat("\x00\x01", 1000): "trellis export",
		string(newer): "use version 1.2.3",
	} {
		if _, err := read(strings.NewReader(text)); !fault.Is(err, fault.Corrupt) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// FuzzReader verifies that Writer reproduces any archive that Reader accepts.
func FuzzReader(f *testing.F) {
	f.Add(write(f))
	f.Add([]byte("TRLBACK1\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, b []byte) {
		got, err := read(bytes.NewReader(b))
		if err != nil {
			return
		}
		a, _ := archive.NewReader(bytes.NewReader(b)) // The same input was read successfully above.
		open := 0
		again, err := io.ReadAll(archive.NewWriter(a.Manifest, func(p entity.Partition) (archive.Section, error) {
			return section(got[p], &open), nil
		}))
		if err != nil {
			t.Fatal(err)
		}
		if second, err := read(bytes.NewReader(again)); err != nil || !cmp.Equal(got, second) {
			t.Errorf("%x was read, and written as %x: %v", b, again, err)
		}
	})
}

func TestClosedConnectionIsNotTheEndOfTheArchive(t *testing.T) {
	w := archive.NewWriter(manifest, func(entity.Partition) (archive.Section, error) { return archive.Section{}, io.EOF })
	if _, err := io.ReadAll(w); err == nil || errors.Is(err, io.EOF) {
		t.Errorf("got error %v, want one that does not match io.EOF", err)
	}
}
