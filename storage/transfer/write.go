package transfer

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash"
	"io"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// Writer writes an export file. The caller must write the lines in this order: header, collections,
// entities (each followed by its file chunks), edges, feeds, counters and trailer. After an error,
// the Writer discards all further lines, and [Writer.Err] returns the error.
type Writer struct {
	output io.Writer
	sum    hash.Hash
	end    End
	line   []byte
	err    error

	missingBytes int // total length of end.Missing.Entities
}

// NewWriter returns a Writer that calls w.Write once per line.
func NewWriter(w io.Writer) *Writer { return &Writer{output: w, sum: sha256.New()} }

// Err returns the first error that the Writer encountered.
func (w *Writer) Err() error { return w.err }

// Header writes the header, which must be the first line. It sets the kind and the format,
// and raises the version to at least [PlainVersion].
func (w *Writer) Header(h Header) {
	h.Kind = "header"
	h.Format = Format
	h.Version = max(h.Version, PlainVersion)
	w.writeObject(h)
}

// Application writes the application's settings.
func (w *Writer) Application(a Application) {
	a.Kind = "application"
	w.writeObject(a)
}

// Collection writes a collection and its settings.
func (w *Writer) Collection(c Collection) {
	c.Kind = "collection"
	w.end.Collections++
	w.writeObject(c)
}

// Entity writes an entity, copying its JSON verbatim. The collection name must be JSON-encoded; see
// [MustMarshal].
func (w *Writer) Entity(collection []byte, e *entity.Entity, permissions []string, credentials []Credential) {
	w.end.Entities++
	b := w.startEntityLine("entity", collection, e.ID)
	b.Name("created").Int(e.Created)
	b.Name("modified").Int(e.Modified)
	b.Name("data").Raw(e.JSON)
	if len(permissions) > 0 {
		b.Name("permissions").Raw(w.marshal(permissions))
	}
	var general, account []Credential
	for _, c := range credentials {
		if c.Kind == RetiredEmail || c.Kind == Origin {
			account = append(account, c)
		} else {
			general = append(general, c)
		}
	}
	if len(general) > 0 {
		b.Name("credentials").Raw(w.marshal(general))
	}
	if len(account) > 0 {
		b.Name("account").Raw(w.marshal(account))
	}
	w.writeLine(append(b.Finish(), '\n'))
}

func (w *Writer) marshal(value any) []byte {
	text, err := json.Marshal(value)
	if err != nil && w.err == nil {
		w.err = err
	}
	return text
}

// MustMarshal returns the JSON encoding of value, and panics if value cannot be encoded. Use it to
// encode the names passed to [Writer.Entity] and [Writer.Edge].
func MustMarshal(value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return text
}

// EdgeKind selects the line that [Writer.Edge] writes.
type EdgeKind byte

// Kinds of edges.
const (
	Connection EdgeKind = iota
	Membership
	SessionLink // membership of a device that a user's session has linked
)

// Edge writes a connection or a membership. The collection names and the verb must be JSON-encoded.
func (w *Writer) Edge(edge EdgeKind, source []byte, from entity.ID, verb []byte, target []byte, to entity.ID) {
	w.end.Edges++
	kind := "connection"
	if edge != Connection {
		kind = "membership"
	}
	b := jsontext.BuildObject(w.line[:0])
	endpoint := func(name string, collection []byte, id entity.ID) {
		b.Name(name).StartArray()
		b.Raw(collection)
		b.Quoted(id.AppendText)
		b.EndArray()
	}
	b.Name("kind").Text(kind)
	b.Name("verb").Raw(verb)
	endpoint("source", source, from)
	endpoint("target", target, to)
	if edge == SessionLink {
		b.Name("session").Bool(true)
	}
	w.writeLine(append(b.Finish(), '\n'))
}

// Data writes a chunk of an entity's file. The collection name must be JSON-encoded. The metadata
// is copied verbatim.
func (w *Writer) Data(collection []byte, d *Data) {
	w.end.Chunks++
	b := w.startEntityLine("data", collection, d.ID)
	b.Name("blob").Quoted(d.Blob.AppendText)
	b.Name("size").Uint(d.Size)
	b.Name("chunk").Uint(d.Chunk)
	b.Name("offset").Uint(d.Offset)
	if len(d.Metadata) > 0 {
		b.Name("metadata").Raw(d.Metadata)
	}
	b.Name("bytes").Quoted(func(dst []byte) []byte { return base64.StdEncoding.AppendEncode(dst, d.Bytes) })
	w.writeLine(append(b.Finish(), '\n'))
}

// Feed writes a batch of activities from a feed or outbox. The collection name must be
// JSON-encoded.
func (w *Writer) Feed(collection []byte, f *Feed) {
	w.end.Feeds++
	b := w.startEntityLine("feed", collection, f.ID)
	b.Name("list").Text(f.List)
	b.Name("activities").StartArray()
	for _, id := range f.Activities {
		b.Quoted(id.AppendText)
	}
	b.EndArray()
	w.writeLine(append(b.Finish(), '\n'))
}

// MarshalLine returns the encoding of l in the export format, including the trailing newline.
func MarshalLine(l *Line) []byte {
	var b bytes.Buffer // The Writer's error is ignored, because writes to a bytes.Buffer never fail.
	(&Writer{output: &b, sum: nopHash{}}).Line(l)
	return b.Bytes()
}

// nopHash is a hash that discards its input. It is used for lines that are not part of a file and
// need no checksum.
type nopHash struct{ hash.Hash }

// Write implements [io.Writer].
func (nopHash) Write(b []byte) (int, error) { return len(b), nil }

// Line writes l, which may have been parsed from a file or converted from another system's data. It
// panics unless l is an entity, collection, edge, file chunk, feed or counter. An edge may refer to
// an entity by name, or by ID without a collection.
func (w *Writer) Line(l *Line) {
	switch l.Kind {
	case KindCollection:
		w.Collection(*l.Collection)
	case KindEntity:
		e := l.Entity
		stored := entity.Entity{ID: e.ID, Created: e.Created, Modified: e.Modified, JSON: e.JSON}
		if bytes.IndexByte(e.JSON, '\n') >= 0 {
			var compact bytes.Buffer
			if err := json.Compact(&compact, e.JSON); err != nil && w.err == nil {
				w.err = fmt.Errorf("encode export line: %w", err)
			}
			stored.JSON = compact.Bytes()
		}
		w.Entity(MustMarshal(e.Collection), &stored, e.Permissions, e.Credentials)
	case KindEdge:
		for i := range l.Edges {
			w.edge(&l.Edges[i])
		}
	case KindData:
		w.Data(MustMarshal(l.Data.Collection), l.Data)
	case KindFeed:
		w.Feed(MustMarshal(l.Feed.Collection), l.Feed)
	case KindCounter:
		w.Counter(l.Counter)
	default:
		panic(fmt.Sprintf("cannot write a line of kind %d", l.Kind))
	}
}

func (w *Writer) edge(e *Edge) {
	line := struct {
		Kind    string    `json:"kind"`
		Verb    string    `json:"verb"`
		Source  [2]string `json:"source"`
		Target  [2]string `json:"target"`
		Session bool      `json:"session,omitempty"`
	}{"connection", e.Verb, e.Source.pair(), e.Target.pair(), e.HasSession}
	if e.Member {
		line.Kind = "membership"
	}
	w.end.Edges++
	w.writeObject(line)
}

// pair returns the edge endpoint in its export format: the collection, followed by the UUID or
// name.
func (e *EdgeEnd) pair() [2]string {
	if e.ID.IsZero() {
		return [2]string{e.Collection, e.Name}
	}
	return [2]string{e.Collection, e.ID.String()}
}

func (w *Writer) startEntityLine(kind string, collection []byte, id entity.ID) jsontext.Builder {
	b := jsontext.BuildObject(w.line[:0])
	b.Name("kind").Text(kind)
	b.Name("collection").Raw(collection)
	b.Name("uuid").Quoted(id.AppendText)
	return b
}

// counterFields holds the fields that all counter lines have in common.
type counterFields struct {
	Kind     string `json:"kind"`
	Name     string `json:"name"`
	Named    bool   `json:"named"`
	Resets   uint64 `json:"resets,omitempty"`
	User     string `json:"user,omitempty"`
	Group    string `json:"group,omitempty"`
	Category string `json:"category,omitempty"`
}

// Counter writes a batch of counter buckets.
func (w *Writer) Counter(c *Counter) {
	w.end.Counters++
	head := counterFields{Kind: "counter", Name: c.Name, Named: c.Named, Resets: c.Resets, Category: c.Dimensions.Category}
	if !c.Dimensions.User.IsZero() {
		head.User = c.Dimensions.User.String()
	}
	if !c.Dimensions.Group.IsZero() {
		head.Group = c.Dimensions.Group.String()
	}
	if c.Resets == 0 {
		line := struct {
			counterFields
			Day     int64      `json:"day"`
			Minutes [][2]int64 `json:"minutes"`
		}{head, 0, make([][2]int64, len(c.Cells))}
		for i := range c.Cells {
			// All cells in the batch belong to the same day, so line.Day never changes after the
			// first iteration.
			line.Day = entity.Day.Bucket(c.Cells[i].Bucket)
			line.Minutes[i] = [2]int64{(c.Cells[i].Bucket - line.Day) / entity.Minute.Interval(), c.Cells[i].Value}
		}
		w.writeObject(line)
		return
	}
	line := struct {
		counterFields
		Buckets [][]any `json:"buckets,omitempty"`
		Cleared [][]any `json:"cleared,omitempty"`
	}{counterFields: head}
	for i := range c.Cells {
		if cell := &c.Cells[i]; cell.Clears {
			line.Cleared = append(line.Cleared, []any{cell.Resolution.String(), cell.Bucket, cell.Reset})
		} else {
			line.Buckets = append(line.Buckets, []any{cell.Resolution.String(), cell.Bucket, cell.Value, cell.Reset})
		}
	}
	w.writeObject(line)
}

// maxMissingBytes limits the list of missing files, so that the trailer is smaller than [MaxObject]
// even if every byte must be escaped.
const maxMissingBytes = 1 << 20

// MissingFile records in the trailer that the file of an entity could not be exported.
func (w *Writer) MissingFile(collection string, id entity.ID) {
	if w.end.Missing == nil {
		w.end.Missing = new(MissingFiles)
	}
	w.end.Missing.Count++
	if w.missingBytes < maxMissingBytes {
		path := collection + "/" + id.String()
		w.end.Missing.Entities = append(w.end.Missing.Entities, path)
		w.missingBytes += len(path)
	}
}

// End writes the trailer, which must be the last line.
func (w *Writer) End() {
	w.end.Kind, w.end.SHA256 = "end", hex.EncodeToString(w.sum.Sum(nil))
	w.writeObject(w.end)
}

func (w *Writer) writeObject(v any) {
	text, err := json.Marshal(v)
	if err != nil && w.err == nil {
		w.err = fmt.Errorf("encode export line: %w", err)
	}
	w.writeLine(append(append(w.line[:0], text...), '\n'))
}

func (w *Writer) writeLine(line []byte) {
	w.line = line
	if cap(line) > 1<<20 {
		w.line = nil // Do not keep a buffer larger than 1 MiB for reuse.
	}
	if w.err != nil {
		return
	}
	_, _ = w.sum.Write(line) // hash.Write never returns an error
	_, w.err = w.output.Write(line)
}

// Model writes a team, a role or the counter of a sequence.
func (w *Writer) Model(m Model) { w.writeObject(m) }
