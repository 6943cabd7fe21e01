package transfer

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// record has the JSON fields of every kind of line, so that any line can be decoded into it.
type record struct {
	Kind string `json:"kind"`

	Format       string          `json:"format"`
	Version      int             `json:"version"`
	Organization string          `json:"organization"`
	Application  string          `json:"application"`
	UUID         string          `json:"uuid"`
	Exported     int64           `json:"exported"`
	Only         string          `json:"only"`
	NoData       bool            `json:"noData"`
	Connections  json.RawMessage `json:"connections"`

	Access     string                     `json:"access"`
	Properties map[string]json.RawMessage `json:"properties"`
	Rates      *Rates                     `json:"rates"`
	Providers  map[string]json.RawMessage `json:"providers"`

	Name     string    `json:"name"`
	Settings *Settings `json:"settings"`

	Collection  string          `json:"collection"`
	Created     int64           `json:"created"`
	Modified    int64           `json:"modified"`
	Data        json.RawMessage `json:"data"`
	Permissions []string        `json:"permissions"`
	Credentials json.RawMessage `json:"credentials"` // a boolean in a header, an array in an entity line
	Account     []Credential    `json:"account"`

	Verb    string    `json:"verb"`
	Source  [2]string `json:"source"`
	Target  [2]string `json:"target"`
	Session bool      `json:"session"`

	Collections uint64          `json:"collections"`
	Entities    json.RawMessage `json:"entities"` // number of entities; present in collection lines and in the trailer
	Edges       uint64          `json:"edges"`
	SHA256      string          `json:"sha256"`
	Missing     *MissingFiles   `json:"missingFiles"`

	Blob     string          `json:"blob"`
	Size     uint64          `json:"size"`
	Chunk    uint64          `json:"chunk"`
	Offset   uint64          `json:"offset"`
	Metadata json.RawMessage `json:"metadata"`
	Bytes    []byte          `json:"bytes"`

	List       string   `json:"list"`
	Activities []string `json:"activities"`

	Named    bool      `json:"named"`
	Resets   uint64    `json:"resets"`
	User     string    `json:"user"`
	Group    string    `json:"group"`
	Category string    `json:"category"`
	Day      int64     `json:"day"`
	Minutes  [][]int64 `json:"minutes"` // each element is [minute of the day, value]
	// each element is [resolution, start time, value, sequence number of the last reset]
	Buckets [][]json.RawMessage `json:"buckets"`
	// records of resets; each element is [resolution, start time, sequence number of the reset]
	Cleared [][]json.RawMessage `json:"cleared"`

	Pieces   uint64 `json:"pieces"`
	Feeds    uint64 `json:"feeds"`
	Counters uint64 `json:"counters"`

	AutoCreate  *bool           `json:"autoCreateCollections"`
	Teams       json.RawMessage `json:"teams"`
	UniqueNames bool            `json:"uniqueNames"`
	OpenChosen  bool            `json:"openChosen"`
	Migrations  []Migration     `json:"migrations"`
	Role        string          `json:"role"`
	Value       uint64          `json:"value"`
}

// maxListValues is the maximum total number of values in the arrays of one line. The limit is
// needed because a decoded array can use forty times as much memory as its JSON encoding. Real
// exports stay far below the limit.
const maxListValues = 1 << 17

// countValues estimates the number of values that are nested in a JSON value. It omits strings that
// are at least as long as a UUID, which take only a few times their size when they are decoded, so
// that an entity can have as many connections as fit in a line.
func countValues(raw []byte) (n int) {
	const uuidLength = 36
	for i := 0; i < len(raw); i++ {
		switch raw[i] {
		case ',', '[', '{':
			n++
		case '"':
			start := i
			for i++; i < len(raw) && raw[i] != '"'; i++ {
				if raw[i] == '\\' {
					i++
				}
			}
			if i-start > uuidLength && i+1 < len(raw) && raw[i+1] == ',' {
				i++
			}
		}
	}
	return n
}

// countMembers returns the number of members of a JSON object, or 0 for any other value.
func countMembers(raw []byte) (n int) {
	if jsontext.First(raw) == '{' {
		for range jsontext.Members(raw) {
			n++
		}
	}
	return n
}

// checkLists returns an error if a line has too many values to decode safely. It ignores the
// contents of the named fields, which hold entities as raw JSON.
func checkLists(raw []byte, entityFields ...string) error {
	if len(raw) <= maxListValues {
		return nil
	}
	values := 0
	for m := range jsontext.Members(raw) {
		values++
		if !slices.Contains(entityFields, m.Name()) {
			values += countValues(m.Value)
		}
	}
	return checkValueCount(values)
}

func checkValueCount(values int) error {
	if values > maxListValues {
		return fault.New(fault.IllegalArgument, "too many values in line: %d (maximum %d)", values, maxListValues)
	}
	return nil
}

// parseLine parses one line of a Trellis export. It checks only that an entity's data is a JSON
// object, and does not validate the properties. It returns a JSONParse or IllegalArgument error for
// an invalid line.
func parseLine(raw []byte) (*Line, error) {
	if !utf8.Valid(raw) {
		return nil, fault.New(fault.JSONParse, "invalid UTF-8")
	}
	if err := checkLists(raw, "data"); err != nil {
		return nil, err
	}
	var rec record
	if err := json.Unmarshal(raw, &rec); err != nil {
		reason := err.Error()
		var typeErr *json.UnmarshalTypeError
		if errors.As(err, &typeErr) { // Replace the default message, which mentions Go type names.
			reason = typeErr.Value + " is the wrong type for its field"
		}
		return nil, fault.Wrap(err, fault.JSONParse, "invalid export line: %.200s", reason)
	}
	switch rec.Kind {
	case "header":
		return rec.header()
	case "application":
		if rec.Access != AccessOpen && rec.Access != AccessOwner {
			return nil, fault.New(fault.IllegalArgument, "application access must be %q or %q (got %.40q)", AccessOpen, AccessOwner, rec.Access)
		}
		return &Line{Kind: KindApplication, Application: &Application{
			Kind: rec.Kind, Access: rec.Access, Properties: rec.Properties, Rates: rec.Rates, Providers: rec.Providers,
			AutoCreate: rec.AutoCreate, Teams: rec.Teams, UniqueNames: rec.UniqueNames, Migrations: rec.Migrations, OpenChosen: rec.OpenChosen,
		}}, nil
	case "collection":
		c := &Collection{Kind: rec.Kind, Name: rec.Name, Settings: rec.Settings}
		if c.Name == "" {
			return nil, fault.New(fault.IllegalArgument, "collection name is missing")
		}
		return &Line{Kind: KindCollection, Collection: c}, nil
	case "entity":
		return rec.entity()
	case "connection", "membership":
		return rec.edge()
	case "data":
		return rec.fileChunk()
	case "feed":
		return rec.feed()
	case "counter":
		return rec.counter()
	case "team", "sequence", "cascade":
		return &Line{Kind: KindModel, Model: &Model{rec.Kind, rec.UUID, rec.User, rec.Role, rec.Collection, rec.Name, rec.Value}}, nil
	case "end":
		end := &End{
			Kind: rec.Kind, Collections: rec.Collections, Edges: rec.Edges, SHA256: rec.SHA256,
			Chunks: rec.Pieces, Feeds: rec.Feeds, Counters: rec.Counters, Missing: rec.Missing,
		}
		if json.Unmarshal(rec.Entities, &end.Entities) != nil {
			return nil, fault.New(fault.IllegalArgument, "entity count in the trailer is missing or invalid")
		}
		return &Line{Kind: KindEnd, End: end}, nil
	}
	if string(raw) == "{}" {
		return &Line{Kind: KindBlank}, nil
	}
	return nil, fault.New(fault.IllegalArgument, "unknown line kind %.40q", rec.Kind)
}

func (rec *record) header() (*Line, error) {
	if rec.Format != Format {
		return nil, fault.New(fault.IllegalArgument, "unsupported file format %.40q; must be %s", rec.Format, Format)
	}
	if rec.Version < 1 || rec.Version > Version {
		return nil, fault.New(fault.IllegalArgument, "unsupported file format version %d; must be between 1 and %d", rec.Version, Version)
	}
	return &Line{Kind: KindHeader, Header: &Header{
		Kind: rec.Kind, Format: rec.Format, Version: rec.Version, Organization: rec.Organization, Application: rec.Application,
		UUID: rec.UUID, Exported: rec.Exported, Credentials: string(rec.Credentials) == "true", Only: rec.Only, NoData: rec.NoData,
		Connections: string(rec.Connections) == "true", Migrations: rec.Migrations,
	}}, nil
}

func (rec *record) entity() (*Line, error) {
	id, ok := entity.ParseID(rec.UUID)
	switch {
	case !ok || id.IsZero():
		return nil, fault.New(fault.IllegalArgument, "entity uuid is missing or invalid")
	case rec.Collection == "":
		return nil, fault.New(fault.IllegalArgument, "entity %s is missing its collection", id)
	case len(rec.Data) == 0 || rec.Data[0] != '{':
		return nil, fault.New(fault.IllegalArgument, "data of entity %s must be a JSON object", id)
	}
	e := &Entity{Collection: rec.Collection, ID: id, Created: rec.Created, Modified: rec.Modified, JSON: rec.Data, Permissions: rec.Permissions}
	if len(rec.Credentials) > 0 && json.Unmarshal(rec.Credentials, &e.Credentials) != nil {
		return nil, fault.New(fault.IllegalArgument, "credentials of entity %s are malformed", id)
	}
	e.Credentials = append(e.Credentials, rec.Account...)
	return &Line{Kind: KindEntity, Entity: e}, nil
}

func (rec *record) edge() (*Line, error) {
	e := Edge{Verb: rec.Verb, Member: rec.Kind == "membership", HasSession: rec.Session}
	for _, end := range []struct {
		to   *EdgeEnd
		from [2]string
	}{{&e.Source, rec.Source}, {&e.Target, rec.Target}} {
		id, ok := entity.ParseID(end.from[1])
		*end.to = (EdgeEnd{Collection: end.from[0], ID: id})
		if !ok {
			end.to.Name = end.from[1]
		}
		if end.to.ID.IsZero() && (end.to.Name == "" || end.to.Collection == "") {
			return nil, fault.New(fault.IllegalArgument, "%s endpoint must specify a UUID, or a collection and a name", rec.Kind)
		}
	}
	if e.Verb == "" || strings.HasPrefix(e.Verb, "\x00") {
		return nil, fault.New(fault.IllegalArgument, "%s verb is missing or invalid", rec.Kind)
	}
	return &Line{Kind: KindEdge, Edges: []Edge{e}}, nil
}

// owner returns the ID of the entity that a file chunk or feed belongs to.
func (rec *record) owner() (entity.ID, error) {
	id, ok := entity.ParseID(rec.UUID)
	if !ok || id.IsZero() || rec.Collection == "" {
		return id, fault.New(fault.IllegalArgument, "%s line must specify the collection and uuid of its entity", rec.Kind)
	}
	return id, nil
}

func (rec *record) fileChunk() (*Line, error) {
	id, err := rec.owner()
	if err != nil {
		return nil, err
	}
	d := &Data{Collection: rec.Collection, ID: id, Size: rec.Size, Chunk: rec.Chunk, Offset: rec.Offset, Bytes: rec.Bytes}
	var ok bool
	if d.Blob, ok = entity.ParseID(rec.Blob); !ok || d.Blob.IsZero() {
		return nil, fault.New(fault.IllegalArgument, "blob ID for the file of entity %s is missing or invalid", id)
	}
	switch {
	case d.Chunk == 0 || d.Chunk > MaxChunkBytes || d.Offset%d.Chunk != 0 || d.Offset > d.Size || d.Size > d.Chunk*entity.MaxBlobChunks,
		uint64(len(d.Bytes)) != min(d.Chunk, d.Size-d.Offset), d.Size > 0 && len(d.Bytes) == 0:
		return nil, fault.New(fault.IllegalArgument, "invalid chunk for the file of entity %s: %d bytes at offset %d", id, len(d.Bytes), d.Offset)
	case len(rec.Metadata) > 0 && rec.Metadata[0] != '{':
		return nil, fault.New(fault.IllegalArgument, "file metadata of entity %s must be a JSON object", id)
	}
	d.Metadata = rec.Metadata
	return &Line{Kind: KindData, Data: d}, nil
}

func (rec *record) feed() (*Line, error) {
	id, err := rec.owner()
	if err != nil {
		return nil, err
	}
	f := &Feed{Collection: rec.Collection, ID: id, List: rec.List}
	switch {
	case rec.List != ListOutbox && rec.List != ListFeed:
		return nil, fault.New(fault.IllegalArgument, "list in feed line must be %q or %q (got %.40q)", ListOutbox, ListFeed, rec.List)
	case len(rec.Activities) > MaxActivities:
		return nil, fault.New(fault.IllegalArgument, "too many activities in feed line: %d (maximum %d)", len(rec.Activities), MaxActivities)
	}
	for _, text := range rec.Activities {
		activity, ok := entity.ParseID(text)
		if !ok || activity.IsZero() {
			return nil, fault.New(fault.IllegalArgument, "invalid activity UUID %.60q", text)
		}
		f.Activities = append(f.Activities, activity)
	}
	return &Line{Kind: KindFeed, Feed: f}, nil
}

func (rec *record) counter() (*Line, error) {
	c := &Counter{Name: rec.Name, Named: rec.Named, Resets: rec.Resets, Dimensions: entity.Dimensions{Category: rec.Category}}
	for _, d := range []struct {
		text string
		to   *entity.ID
	}{{rec.User, &c.Dimensions.User}, {rec.Group, &c.Dimensions.Group}} {
		ok := true
		if d.text != "" {
			*d.to, ok = entity.ParseID(d.text)
		}
		if !ok || (d.text != "" && d.to.IsZero()) {
			return nil, fault.New(fault.IllegalArgument, "counter %.60q has invalid user or group UUID %.60q", c.Name, d.text)
		}
	}
	if n := len(rec.Minutes) + len(rec.Buckets) + len(rec.Cleared); n > MaxCells {
		return nil, fault.New(fault.IllegalArgument, "too many buckets in counter line: %d (maximum %d)", n, MaxCells)
	}
	ok := entity.Day.Bucket(rec.Day) == rec.Day && rec.Day <= maxTime
	for _, m := range rec.Minutes {
		if ok = ok && len(m) == 2 && m[0] >= 0 && m[0] < 1440; ok {
			c.Cells = append(c.Cells, entity.CounterCell{Resolution: entity.Minute, Bucket: rec.Day + m[0]*entity.Minute.Interval(), Value: m[1]})
		}
	}
	for _, list := range []struct {
		rows   [][]json.RawMessage
		clears bool
	}{{rec.Buckets, false}, {rec.Cleared, true}} {
		for _, row := range list.rows {
			cell, valid := parseCell(row, list.clears)
			if ok = ok && valid; !ok {
				break
			}
			c.Cells = append(c.Cells, cell)
		}
	}
	if c.Name == "" {
		return nil, fault.New(fault.IllegalArgument, "counter name is missing")
	}
	hasBucketsWithoutReset := c.Resets == 0 && len(rec.Buckets)+len(rec.Cleared) > 0
	hasMinutesAfterReset := c.Resets > 0 && len(rec.Minutes) > 0
	if !ok || hasBucketsWithoutReset || hasMinutesAfterReset {
		return nil, fault.New(fault.IllegalArgument, "counter %.60q has an invalid bucket", c.Name)
	}
	return &Line{Kind: KindCounter, Counter: c}, nil
}

// maxTime is the latest allowed bucket time. Larger integers cannot be represented exactly as JSON
// numbers.
const maxTime = 1 << 53

// parseCell parses a counter bucket from the JSON array [resolution, start time, value, reset
// sequence number]. If the "clears" parameter is true, the array describes a reset of the bucket
// and has no value element.
func parseCell(row []json.RawMessage, clears bool) (cell entity.CounterCell, ok bool) {
	cell.Clears = clears
	var name string
	to := []any{&name, &cell.Bucket, &cell.Value, &cell.Reset}
	if clears {
		to = []any{&name, &cell.Bucket, &cell.Reset}
	}
	if len(row) != len(to) {
		return cell, false
	}
	for i := range row {
		if json.Unmarshal(row[i], to[i]) != nil {
			return cell, false
		}
	}
	for cell.Resolution < entity.Resolutions && cell.Resolution.String() != name {
		cell.Resolution++
	}
	return cell, cell.Resolution < entity.Resolutions && cell.Bucket >= 0 && cell.Bucket <= maxTime
}
