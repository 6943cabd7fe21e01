package archive

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxManifest is the maximum size of the manifest, in bytes.
const maxManifest = 4 << 10

// Reader reads an archive. It is not safe for concurrent use.
type Reader struct {
	Manifest Manifest

	input io.Reader
	tar   *tar.Reader // reads from r without buffering
	sum   hash.Hash   // hash of all bytes that the tar reader has consumed
	name  string      // name of the current file
	size  int64       // size of the current file, in bytes
	done  uint32      // number of partitions that Next has returned
}

// NewReader reads the manifest from r and returns a reader for the archive. It returns a Corrupt
// error if the archive is malformed.
func NewReader(r io.Reader) (*Reader, error) {
	a := &Reader{input: r, sum: sha256.New()}
	a.tar = tar.NewReader(io.TeeReader(r, a.sum))
	if err := a.nextFile(manifestName); err != nil {
		return a, err
	}
	text, err := io.ReadAll(io.LimitReader(a, maxManifest))
	if err != nil {
		return a, err
	}
	m := &a.Manifest
	if err := json.Unmarshal(text, m); err != nil {
		return a, corrupt("malformed manifest: %v", err)
	}
	switch {
	case m.Format != format:
		return a, corrupt("archive has format %d, but this version of Trellis requires format %d; use version %s", m.Format, format, m.Version)
	case m.Partitions == 0 || m.Partitions > maxPartitions:
		return a, corrupt("invalid number of partitions in manifest: %d", m.Partitions)
	}
	return a, nil
}

// Next advances to the next partition, whose contents [Reader.Read] then returns. After the last
// partition, it returns io.EOF if the archive is intact and has no trailing data. It returns a
// Corrupt error if the archive is malformed.
func (a *Reader) Next() (entity.Partition, error) {
	if a.done > a.Manifest.Partitions {
		return 0, a.verifyTrailer()
	}
	p := a.Manifest.partitionAt(a.done)
	a.done++
	return p, a.nextFile(memberName(p))
}

// Read reads from the current partition. It returns a Corrupt error if the archive is malformed.
func (a *Reader) Read(p []byte) (int, error) {
	n, err := a.tar.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = a.readError(err)
	}
	return n, err
}

// nextFile advances to the next file in the archive, which must have the given name.
func (a *Reader) nextFile(name string) error {
	a.name = name
	h, err := a.tar.Next()
	if err != nil {
		return a.readError(err)
	}
	// Accept only the GNU tar format, which Writer uses. In other formats, an entry that looks like
	// a regular file could be a sparse file.
	if h.Name != name || h.Typeflag != tar.TypeReg || h.Format != tar.FormatGNU {
		return corrupt("found %s (type %q), expected %s", h.Name, h.Typeflag, name)
	}
	a.size = h.Size
	return nil
}

// verifyTrailer verifies the archive's checksum and footer, and returns io.EOF if they are valid.
func (a *Reader) verifyTrailer() error {
	padding := make([]byte, -a.size&(blockSize-1))
	a.sum.Write(padding)
	rest, err := trailer(&a.Manifest, a.sum.Sum(nil))
	if err != nil {
		return corrupt("malformed manifest: %v", err)
	}
	want := slices.Concat(padding, rest)
	got, err := io.ReadAll(io.LimitReader(a.input, int64(len(want))+1))
	switch {
	case err != nil:
		return a.readError(err)
	case !bytes.Equal(got, want):
		return corrupt("archive trailer does not match the contents")
	}
	return io.EOF
}

// readError adds context to an error from reading the current file, and converts truncation and
// malformed headers to Corrupt errors.
func (a *Reader) readError(err error) error {
	switch {
	// Do not pass io.EOF through, because the caller would take it for the end of a complete
	// archive.
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return corrupt("archive is truncated in or before %s", a.name)
	case !errors.Is(err, tar.ErrHeader):
		return fmt.Errorf("backup: read %s: %w", a.name, err)
	case a.name == manifestName:
		return corrupt("file is not a backup of Trellis 0.1.0 or later; if it is older, %s", protocol.ExportRemedy)
	}
	return corrupt("malformed tar header for %s", a.name)
}
