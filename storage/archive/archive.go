// Package archive reads and writes the backup file format: a tar archive that contains a manifest,
// one file for each partition of the cluster, and a checksum of the whole archive.
//
// Each partition is stored as a snapshot stream from package storage, which this package treats as
// opaque. The package accesses neither the disk nor the clock. Partitions are processed
// sequentially, using less than 1 MB of memory regardless of the cluster size.
//
// The application partitions come first and the system partition comes last. A reader can confirm
// that the archive is complete and unmodified only at its end, so callers must not trust the
// contents until then.
package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Manifest describes a backup. It is the first file in the archive.
type Manifest struct {
	Format     int       `json:"format"`     // archive format version, set by NewWriter
	Cluster    string    `json:"cluster"`    // ID of the cluster that was backed up
	Created    time.Time `json:"created"`    // time of the backup, which includes all writes acknowledged before this time
	Partitions uint32    `json:"partitions"` // number of application partitions, which are numbered from 1
	Version    string    `json:"version"`    // version of Trellis that wrote the archive; informational only
}

const (
	format        = 4
	maxPartitions = 1 << 14
	manifestName  = "manifest.json"
	sumName       = "sha256"
	blockSize     = 512 // tar block size; files are padded with zeros to a multiple of it
)

// partitionAt returns the partition at zero-based position i in the archive.
func (m *Manifest) partitionAt(i uint32) entity.Partition {
	if i == m.Partitions {
		return entity.System
	}
	return entity.Partition(i + 1)
}

// memberName returns the name of the file within the archive that holds partition p.
func memberName(p entity.Partition) string {
	if p == entity.System {
		return "system.snapshot"
	}
	return fmt.Sprintf("partition-%d.snapshot", p)
}

// writeHeader writes the tar header of the next file in the archive.
func writeHeader(w *tar.Writer, m *Manifest, name string, size int64) error {
	return w.WriteHeader(&tar.Header{Name: name, Size: size, Mode: 0o600, ModTime: m.Created.Truncate(time.Second), Format: tar.FormatGNU})
}

// trailer returns the final bytes of an archive: a checksum file followed by the tar footer. The
// sum argument is the SHA-256 checksum of all preceding bytes.
func trailer(m *Manifest, sum []byte) ([]byte, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	text := fmt.Sprintf("%x\n", sum)
	err := writeHeader(w, m, sumName, int64(len(text)))
	if err == nil {
		_, err = io.WriteString(w, text)
	}
	err = errors.Join(err, w.Close()) // Close pads the last file and writes the tar footer.
	return b.Bytes(), err
}

func corrupt(format string, args ...any) error {
	return fault.New(fault.Corrupt, "backup: "+format, args...)
}
