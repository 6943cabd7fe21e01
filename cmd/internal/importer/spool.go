package importer

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// Location identifies a position in the input of an import.
type Location struct {
	File string `json:"file"`
	Line uint64 `json:"line,omitempty"` // line number, or 0 if not applicable
	Name string `json:"name,omitempty"` // record name, for input that has no lines
}

// String formats the location for use in error messages.
func (a Location) String() string {
	switch {
	case a.Name != "":
		return a.File + " " + a.Name
	case a.Line > 0:
		return fmt.Sprintf("%s line %d", a.File, a.Line)
	}
	return a.File
}

// LineFunc is a callback that receives one line in the Trellis export format and the location in
// the input that the line came from. The line is valid only until the callback returns.
type LineFunc func(at Location, line []byte) error

// Rejection describes an input item that cannot be imported, and the reason.
type Rejection struct {
	Location Location
	Err      error
}

// Spool buffers the data of an import in temporary files, using about 50 bytes of memory per
// entity. It returns entities grouped by collection, oldest first. It returns edges in reverse
// input order, because connections are listed newest first by default.
type Spool struct {
	// OnProgress, if not nil, is called periodically with the number of lines added since the
	// previous call. If it returns an error, [Spool.Add] or [Spool.Load] returns that error.
	OnProgress func(lines uint64) error
	added      uint64 // lines added since the last OnProgress call

	// HasPermissions is true if the import includes the roles named "guest" and "default". The
	// permissions of those roles then control access as they did in the source system.
	HasPermissions bool
	// RepeatedNames lists the data collections in which several entities have the same name. It is
	// needed only if their restrictions keep names unique.
	RepeatedNames []string

	entities, edges, others, chunks *section

	entityRefs  []entityRef
	blocks      []int64 // file offset of each block of edgesPerBlock edges
	edgeCount   uint64
	attached    []attachment
	collections map[string]uint32
	extraFields map[entity.ID]string // additional JSON fields to merge into each entity's import line, by entity ID

	passwords int // number of password hashes

	rejections []Rejection
	skipped    map[string]int // number of intentionally skipped items, by description
	dropped    map[string]int // number of items that cannot be imported, by description

	notes map[string]bool

	restrictions    map[string]Restriction // keyed by the canonical collection name
	dataCollections map[string]bool        // names that NewCollection has returned
	ownerModeReason string
}

// entityRef holds the sort key of an entity and its position in the spool file.
type entityRef struct {
	id         entity.ID
	created    int64
	offset     int64
	size       uint32
	collection uint32
	isRole     bool
}

// progressInterval is the number of lines between calls to Spool.OnProgress.
const progressInterval = 1000

// edgesPerBlock is the number of edges that are loaded into memory at a time to reverse their
// order.
const edgesPerBlock = 4096

// NewSpool creates a spool in the default directory for temporary files. The caller must close the
// spool.
func NewSpool() (s *Spool, err error) {
	s = &Spool{
		collections: map[string]uint32{}, extraFields: map[entity.ID]string{}, skipped: map[string]int{}, dropped: map[string]int{},
		notes: map[string]bool{}, restrictions: map[string]Restriction{}, dataCollections: map[string]bool{},
	}
	for _, to := range []**section{&s.entities, &s.edges, &s.others, &s.chunks} {
		if *to, err = newSection(); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

// Close closes the spool and deletes its temporary files.
func (s *Spool) Close() error {
	var errs []error
	for _, part := range []*section{s.entities, s.edges, s.others, s.chunks} {
		if part != nil {
			errs = append(errs, part.file.Close())
		}
	}
	return errors.Join(errs...)
}

// Add appends a line to the spool, along with any edges, feeds and counters that the line contains.
func (s *Spool) Add(at Location, l *transfer.Line) error {
	s.added++
	if s.OnProgress != nil && s.added >= progressInterval {
		if err := s.OnProgress(s.added); err != nil {
			return err
		}
		s.added = 0
	}
	switch l.Kind {
	case transfer.KindEntity:
		if err := s.addEntity(at, l.Entity, IsRole(l)); err != nil {
			return err
		}
	case transfer.KindExtras:
		s.addExtraFields(l.Entity)
	case transfer.KindEdge, transfer.KindBlank:
	default:
		_, _, err := s.others.add(at, transfer.MarshalLine(l))
		return err
	}
	for i := range l.Edges {
		if s.edgeCount%edgesPerBlock == 0 {
			s.blocks = append(s.blocks, s.edges.size)
		}
		s.edgeCount++
		if _, _, err := s.edges.add(at, transfer.MarshalLine(&transfer.Line{Kind: transfer.KindEdge, Edges: l.Edges[i : i+1]})); err != nil {
			return err
		}
	}
	if l.Extras == nil {
		return nil
	}
	for _, description := range l.Extras.Dropped {
		s.Drop(description, 1)
	}
	for i := range l.Extras.Feeds {
		if err := s.Add(at, &transfer.Line{Kind: transfer.KindFeed, Feed: &l.Extras.Feeds[i]}); err != nil {
			return err
		}
	}
	for i := range l.Extras.Counters {
		if err := s.Add(at, &transfer.Line{Kind: transfer.KindCounter, Counter: &l.Extras.Counters[i]}); err != nil {
			return err
		}
	}
	return nil
}

func (s *Spool) addEntity(at Location, e *transfer.Entity, isRole bool) error {
	s.countPasswords(e)
	offset, size, err := s.entities.add(at, transfer.MarshalLine(&transfer.Line{Kind: transfer.KindEntity, Entity: e}))
	s.entityRefs = append(s.entityRefs, entityRef{e.ID, e.Created, offset, size, s.collectionIndex(e.Collection), isRole})
	return err
}

func (s *Spool) countPasswords(e *transfer.Entity) {
	for i := range e.Credentials {
		if e.Credentials[i].Kind == transfer.Password {
			s.passwords++
		}
	}
}

// IDs returns the set of the IDs of all entities in the spool.
func (s *Spool) IDs() map[entity.ID]bool {
	ids := make(map[entity.ID]bool, len(s.entityRefs))
	for _, r := range s.entityRefs {
		ids[r.id] = true
	}
	return ids
}

// Passwords returns the number of password hashes in the spool.
func (s *Spool) Passwords() int { return s.passwords }

// collectionIndex returns the index of a collection. Collections are numbered in order of first
// appearance.
func (s *Spool) collectionIndex(name string) uint32 {
	n, ok := s.collections[name]
	if !ok {
		n = uint32(len(s.collections)) // #nosec G115 -- the number of collections fits in 32 bits
		s.collections[name] = n
	}
	return n
}

// addExtraFields saves the permissions and credentials of e. They are later merged into the import
// line that creates the entity with the same ID.
func (s *Spool) addExtraFields(e *transfer.Entity) {
	s.countPasswords(e)
	if len(e.Permissions) > 0 {
		s.extraFields[e.ID] += `,"permissions":` + string(transfer.MustMarshal(e.Permissions))
	}
	if len(e.Credentials) > 0 {
		s.extraFields[e.ID] += `,"credentials":` + string(transfer.MustMarshal(e.Credentials))
	}
}

// Reject records that the item at the given location cannot be imported, and why.
func (s *Spool) Reject(at Location, reason error) {
	s.rejections = append(s.rejections, Rejection{at, reason})
}

// Rejections returns the items that were recorded by [Spool.Reject].
func (s *Spool) Rejections() []Rejection { return s.rejections }

// Skip records that n items, such as sessions, are intentionally not imported. To record
// application data that cannot be imported, use [Spool.Drop] instead.
func (s *Spool) Skip(description string, n int) {
	if n > 0 {
		s.skipped[description] += n
	}
}

// Skipped returns one line for each kind of item that was recorded by [Spool.Skip].
func (s *Spool) Skipped() []string { return describeCounts(s.skipped) }

// Drop records that n items of application data cannot be imported. The import then still processes
// all other data, but reports failure at the end to warn the operator not to shut down the source
// system yet.
func (s *Spool) Drop(description string, n int) {
	if n > 0 {
		s.dropped[description] += n
	}
}

// Dropped returns one line for each kind of data that cannot be imported.
func (s *Spool) Dropped() []string { return describeCounts(s.dropped) }

// Note adds a remark to the report about data that is imported in a different form.
func (s *Spool) Note(format string, args ...any) { s.notes[fmt.Sprintf(format, args...)] = true }

// Notes returns the distinct remarks that were recorded by [Spool.Note].
func (s *Spool) Notes() []string { return slices.Sorted(maps.Keys(s.notes)) }

func describeCounts(counts map[string]int) (lines []string) {
	for _, description := range slices.Sorted(maps.Keys(counts)) {
		if n := counts[description]; n > 1 {
			description += fmt.Sprintf(" (%d)", n)
		}
		lines = append(lines, description)
	}
	return lines
}

// Parts returns the passes of the import, in order.
func (s *Spool) Parts() []transfer.Part { return []transfer.Part{transfer.Entities, transfer.Edges} }

// Count returns the number of lines that the given pass of an import sends to the server. An
// attached file counts as one line.
func (s *Spool) Count(part transfer.Part) uint64 {
	if part == transfer.Entities {
		return uint64(len(s.entityRefs))
	}
	return s.edgeCount + s.others.count + uint64(len(s.attached))
}

// Guards calls put for each line that controls access to the other lines: the roles. These lines
// must be imported first.
func (s *Spool) Guards(put LineFunc) error { return s.eachEntity(true, put) }

// Lines calls the put function for each line of one import pass (entities or edges), in import
// order. It omits the lines of [Spool.Guards].
func (s *Spool) Lines(part transfer.Part, put LineFunc) error {
	if part == transfer.Entities {
		return s.eachEntity(false, put)
	}
	for i, end := len(s.blocks)-1, s.edges.size; i >= 0; end, i = s.blocks[i], i-1 {
		if err := s.edges.putReversed(s.blocks[i], end, put); err != nil {
			return err
		}
	}
	if err := s.others.putAll(put); err != nil {
		return err
	}
	for i := range s.attached {
		if err := s.attached[i].putChunks(put); err != nil {
			return fmt.Errorf("import file for %s: %w", s.attached[i].at, err)
		}
	}
	return nil
}

func (s *Spool) eachEntity(guards bool, put LineFunc) error {
	slices.SortFunc(s.entityRefs, func(a, b entityRef) int {
		return cmp.Or(cmp.Compare(a.collection, b.collection), cmp.Compare(a.created, b.created), cmp.Compare(a.offset, b.offset))
	})
	missing := maps.Clone(s.extraFields)
	var b []byte
	for _, r := range s.entityRefs {
		delete(missing, r.id)
		if r.isRole != guards {
			continue
		}
		b = slices.Grow(b[:0], int(r.size))[:r.size]
		if err := s.entities.read(b, r.offset); err != nil {
			return err
		}
		at, line, _ := s.entities.decodeRecord(b)
		if extraFields := s.extraFields[r.id]; extraFields != "" {
			line = append(append(bytes.TrimSuffix(line, []byte("}\n")), extraFields...), '}', '\n')
		}
		if err := put(at, line); err != nil {
			return err
		}
	}
	if guards {
		return nil
	}
	for id := range missing {
		s.Reject(Location{File: id.String()}, errors.New("permissions or password belong to an entity that is missing from the input"))
		delete(s.extraFields, id) // Another pass must not reject them again.
	}
	return nil
}

// section is a temporary file of length-prefixed records. All writes must precede the first read.
type section struct {
	file      *os.File
	writer    *bufio.Writer
	size      int64
	count     uint64
	fileNames []string // input file names, which records refer to by index
	head      []byte
}

func newSection() (*section, error) {
	f, err := os.CreateTemp("", "trellis-import-")
	if err != nil {
		return nil, fmt.Errorf("create temporary file (check TMPDIR): %w", err)
	}
	if err := os.Remove(f.Name()); err != nil { // Unlink the file now, so that it is deleted even if the process is killed.
		return nil, errors.Join(err, f.Close())
	}
	return &section{file: f, writer: bufio.NewWriterSize(f, 1<<20)}, nil
}

// add appends a record that consists of its length, its source location and the line.
func (s *section) add(at Location, line []byte) (offset int64, size uint32, err error) {
	if n := len(s.fileNames); n == 0 || s.fileNames[n-1] != at.File {
		s.fileNames = append(s.fileNames, at.File)
	}
	h := binary.AppendUvarint(s.head[:0], uint64(len(s.fileNames)-1)) // #nosec G115 -- the slice is not empty
	h = binary.AppendUvarint(h, at.Line)
	h = append(binary.AppendUvarint(h, uint64(len(at.Name))), at.Name...)
	s.head = h
	total := uint32(4 + len(h) + len(line)) // #nosec G115 -- a line is far smaller than 4 GiB
	_, _ = s.writer.Write(binary.BigEndian.AppendUint32(nil, total))
	_, _ = s.writer.Write(h)
	_, err = s.writer.Write(line) // Errors in a bufio.Writer are sticky, so err also covers the two writes above.
	offset = s.size
	s.size += int64(total)
	s.count++
	return offset, total, err
}

func (s *section) read(b []byte, offset int64) error {
	if s.writer.Buffered() > 0 {
		if err := s.writer.Flush(); err != nil {
			return err
		}
	}
	_, err := s.file.ReadAt(b, offset)
	return err
}

// decodeRecord decodes the first record in b and returns the remaining bytes.
func (s *section) decodeRecord(b []byte) (at Location, line, rest []byte) {
	size := binary.BigEndian.Uint32(b)
	line, rest = b[4:size:size], b[size:]
	number := func() uint64 {
		v, n := binary.Uvarint(line)
		line = line[n:]
		return v
	}
	at.File = s.fileNames[number()]
	at.Line = number()
	name := number()
	at.Name = string(line[:name])
	line = line[name:]
	return at, line, rest
}

// putReversed calls put for each record in the byte range [from, to), in reverse order.
func (s *section) putReversed(from, to int64, put LineFunc) error {
	b := make([]byte, to-from)
	if err := s.read(b, from); err != nil {
		return err
	}
	var all [][]byte
	for rest := b; len(rest) > 0; {
		all = append(all, rest)
		rest = rest[binary.BigEndian.Uint32(rest):]
	}
	for _, rec := range slices.Backward(all) {
		at, line, _ := s.decodeRecord(rec)
		if err := put(at, line); err != nil {
			return err
		}
	}
	return nil
}

// putAll calls put for every record, in the order in which the records were written.
func (s *section) putAll(put LineFunc) error {
	if err := s.writer.Flush(); err != nil {
		return err
	}
	r := bufio.NewReader(io.NewSectionReader(s.file, 0, s.size))
	var b []byte
	for range s.count {
		length, err := r.Peek(4)
		if err != nil {
			return err
		}
		n := int(binary.BigEndian.Uint32(length))
		b = slices.Grow(b[:0], n)[:n]
		if _, err := io.ReadFull(r, b); err != nil {
			return err
		}
		at, line, _ := s.decodeRecord(b)
		if err := put(at, line); err != nil {
			return err
		}
	}
	return nil
}
