package importer

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"

	"github.com/trellisdb/trellis/internal/buildinfo"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// record is one line of a conversion, which is the output of trellis-import. A conversion contains
// lines in the export format, and what an export cannot express: the source of each line, the
// restrictions and the report.
//
// Each export line is wrapped in a record, so that a server rejects a conversion that is uploaded
// as an export. The server would otherwise import the data without its restrictions.
type record struct {
	Kind string `json:"kind"`

	Release string          `json:"release,omitempty"` // kindStart: version of trellis-import
	From    string          `json:"from,omitempty"`    // kindStart: source system
	Read    uint64          `json:"read,omitempty"`    // kindProgress: number of further lines
	Part    transfer.Part   `json:"part,omitempty"`    // kindLine
	At      Location        `json:"at,omitzero"`       // kindLine
	Line    json.RawMessage `json:"line,omitempty"`    // kindLine
	Report  report          `json:"report,omitzero"`   // kindReport
	SHA256  string          `json:"sha256,omitempty"`  // kindEnd: hash of all preceding bytes
}

// Kinds of records, in the order in which they appear. The first record must keep its kind and its
// release in all releases, so that a mismatch can be reported.
const (
	kindStart    = "conversion"
	kindProgress = "conversion-progress"
	kindLine     = "conversion-line"
	kindReport   = "conversion-report"
	kindEnd      = "conversion-end"
)

// conversionPrefix is the start of every conversion.
const conversionPrefix = `{"kind":"` + kindStart + `",`

// report holds the state of a spool other than its lines.
type report struct {
	Restrictions    map[string]Restriction `json:"restrictions"`
	OwnerModeReason string                 `json:"ownerModeReason"`
	Passwords       int                    `json:"passwords"`
	Rejections      []encodedRejection     `json:"rejections"`
	Skipped         map[string]int         `json:"skipped"`
	Dropped         map[string]int         `json:"dropped"`
	Notes           []string               `json:"notes"`
}

type encodedRejection struct {
	At    Location `json:"at"`
	Error string   `json:"error"`
}

// Convert calls read to fill a spool with data from the named system, and writes the result to out
// as a conversion. If it fails, the output is incomplete, and [Spool.Load] rejects it.
func Convert(ctx context.Context, out io.Writer, from string, read func(*Spool) error) (err error) {
	s, err := NewSpool()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()

	sum := sha256.New()
	buffered := bufio.NewWriterSize(out, 64<<10)
	encoder := json.NewEncoder(io.MultiWriter(sum, buffered))
	encoder.SetEscapeHTML(false)
	write := func(r record) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := encoder.Encode(r); err != nil {
			return err
		}
		if r.Kind == kindLine {
			return nil
		}
		return buffered.Flush()
	}

	if err := write(record{Kind: kindStart, Release: buildinfo.Version, From: from}); err != nil {
		return err
	}
	s.OnProgress = func(lines uint64) error { return write(record{Kind: kindProgress, Read: lines}) }
	if err := read(s); err != nil {
		return err
	}
	putIn := func(part transfer.Part) LineFunc {
		return func(at Location, line []byte) error {
			return write(record{Kind: kindLine, Part: part, At: at, Line: line})
		}
	}
	if err := s.Guards(putIn(transfer.Entities)); err != nil {
		return err
	}
	for _, part := range s.Parts() {
		if err := s.Lines(part, putIn(part)); err != nil {
			return err
		}
	}
	if err := write(record{Kind: kindReport, Report: s.report()}); err != nil {
		return err
	}
	return write(record{Kind: kindEnd, SHA256: hex.EncodeToString(sum.Sum(nil))})
}

func (s *Spool) report() report {
	r := report{
		Restrictions: s.restrictions, OwnerModeReason: s.OwnerModeReason(), Passwords: s.passwords,
		Skipped: s.skipped, Dropped: s.dropped, Notes: s.Notes(),
	}
	for _, rejection := range s.rejections {
		r.Rejections = append(r.Rejections, encodedRejection{rejection.Location, rejection.Err.Error()})
	}
	return r
}

// IsConversion reports whether a readable file starts like the output of [Convert].
func IsConversion(f File) bool {
	in, err := f.Open()
	if err != nil {
		return false
	}
	defer in.Close()
	start := make([]byte, len(conversionPrefix))
	_, err = io.ReadFull(in, start)
	return err == nil && string(start) == conversionPrefix
}

// ErrTruncated is the error for a conversion that ends before its last record.
var ErrTruncated = errors.New("the output of trellis-import is truncated")

// Load reads the output of [Convert] into an empty spool, and returns the name of the source
// system. It returns an error unless the conversion is complete, intact and from this release. The
// spool must not be imported after an error.
func (s *Spool) Load(in io.Reader) (from string, err error) {
	lines := bufio.NewReaderSize(in, 64<<10)
	sum := sha256.New()
	for number := 1; ; number++ {
		text, err := lines.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			return "", ErrTruncated
		}
		if err != nil {
			return "", err
		}
		var r record
		if json.Unmarshal(text, &r) != nil || (number == 1) != (r.Kind == kindStart) {
			return "", fmt.Errorf("line %d is not valid output of trellis-import", number)
		}
		switch r.Kind {
		case kindStart:
			if r.Release != buildinfo.Version {
				return "", fmt.Errorf("trellis-import must have the same version as trellis, %s (got %q)", buildinfo.Version, r.Release)
			}
			from = r.From
		case kindEnd:
			_, err := lines.Peek(1)
			if !errors.Is(err, io.EOF) || r.SHA256 != hex.EncodeToString(sum.Sum(nil)) {
				return "", errors.New("the output of trellis-import is corrupt: its last line does not match its contents")
			}
			return from, nil
		default:
			if err := s.loadRecord(&r); err != nil {
				return "", fmt.Errorf("load line %d: %w", number, err)
			}
		}
		_, _ = sum.Write(text) // hash.Write never returns an error
	}
}

func (s *Spool) loadRecord(r *record) error {
	if s.OnProgress != nil {
		if err := s.OnProgress(r.Read); err != nil {
			return err
		}
	}
	switch r.Kind {
	case kindProgress:
		return nil
	case kindLine:
		return s.loadLine(r.Part, r.At, r.Line)
	case kindReport:
		s.loadReport(&r.Report)
		return nil
	}
	return fmt.Errorf("unknown kind %q", r.Kind)
}

// loadLine stores an export line unchanged, because the server validates it. Lines arrive in import
// order, which the spool preserves for entities without a creation time and for its other lines.
func (s *Spool) loadLine(part transfer.Part, at Location, line []byte) error {
	line = append(line, '\n')
	if part != transfer.Entities {
		_, _, err := s.others.add(at, line)
		return err
	}
	var e struct {
		Collection string `json:"collection"`
		UUID       string `json:"uuid"`
	}
	if err := json.Unmarshal(line, &e); err != nil {
		return err
	}
	id, _ := entity.ParseID(e.UUID)
	offset, size, err := s.entities.add(at, line)
	s.entityRefs = append(s.entityRefs, entityRef{
		id: id, offset: offset, size: size, collection: s.collectionIndex(e.Collection), isRole: holdsRoles(e.Collection),
	})
	return err
}

func (s *Spool) loadReport(r *report) {
	s.ownerModeReason = r.OwnerModeReason
	s.passwords = r.Passwords
	maps.Copy(s.restrictions, r.Restrictions)
	maps.Copy(s.skipped, r.Skipped)
	maps.Copy(s.dropped, r.Dropped)
	for _, note := range r.Notes {
		s.notes[note] = true
	}
	for _, rejection := range r.Rejections {
		s.Reject(rejection.At, errors.New(rejection.Error))
	}
}
