package entities

import (
	"math"

	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// MaxResultBytes is the size limit of a result that cannot end early with a cursor. It covers
	// wholeBytes, and the truncated entities and metadata of the longest result.
	MaxResultBytes = 64 * entity.DefaultEntityBytes
	// wholeBytes is the total size after which a result has only small or truncated entities. It
	// exceeds both the largest entity and the SDK's default page of 20 entities that users write.
	wholeBytes = 24 * entity.DefaultEntityBytes
	// truncatedBytes is the maximum size of the properties of a truncated entity.
	truncatedBytes = 2 << 10
	// scriptValueBytes is the cost of one value in JavaScript, as a number of bytes of a string.
	scriptValueBytes = 32
)

// A Truncator bounds a result that cannot end early, so that large entities cannot make it fail. It
// omits the large properties of the entities that do not fit.
type Truncator struct {
	// ForScript also counts the number of values, and enables [Truncator.Properties].
	ForScript bool
	// Disabled keeps all properties, for a reader that must fail instead.
	Disabled bool

	used    int
	sources []truncatedSource
}

// truncatedSource locates a truncated entity.
type truncatedSource struct {
	writer PageWriter // has only the fields that locate and project an entity
	end    entity.End
}

// capacity returns the maximum size of the next entity.
func (t *Truncator) capacity() int {
	if t.Disabled {
		return math.MaxInt
	}
	return max(wholeBytes-t.used, truncatedBytes)
}

// sizeOf returns the size for which JSON text counts. It may stop counting above the limit.
func (t *Truncator) sizeOf(text []byte, limit int) int {
	size := len(text)
	for i := 0; t.ForScript && i < len(text) && size <= limit; i++ {
		switch text[i] {
		case '"':
			i += max(jsontext.ValueEnd(text[i:])-1, 0)
		case ',', '[', '{':
			size += scriptValueBytes
		}
	}
	return size
}

// Admit reports whether an entity's properties fit without truncation, and if so counts them.
func (t *Truncator) Admit(properties []byte) bool { return t.admit(properties, t.capacity()) }

func (t *Truncator) admit(text []byte, capacity int) bool {
	if t.Disabled {
		return true
	}
	size := t.sizeOf(text, capacity)
	if size <= capacity {
		t.used += size
	}
	return size <= capacity
}

// Apply counts an entity, or its selected properties if d has any. If they do not fit, it truncates
// them and sets d.Truncated.
func (t *Truncator) Apply(e *visible.Entity, d *wire.Details) { t.apply(e, d, t.capacity()) }

func (t *Truncator) apply(e *visible.Entity, d *wire.Details, capacity int) {
	properties := propertiesOf(e, d)
	if t.admit(properties, max(capacity, len("{}"))) {
		return
	}
	const maxExamined = 100 // An entity can have very many members.
	left := min(capacity, truncatedBytes)
	examined := 0
	var kept jsontext.Builder
	for m := range jsontext.Members(properties) {
		size := len(m.Key) + scriptValueBytes + t.sizeOf(m.Value, left)
		if size <= left {
			kept.Key(m.Key).Raw(m.Value)
			left, t.used = left-size, t.used+size
		}
		examined++
		if examined == maxExamined {
			break
		}
	}
	d.Truncated = len(t.sources) + 1
	if d.Properties != nil {
		d.Properties = kept.Finish()
	} else {
		e.Reduce(kept.Finish())
	}
}

// propertiesOf returns the JSON object whose members the caller receives.
func propertiesOf(e *visible.Entity, d *wire.Details) []byte {
	if d.Properties != nil {
		return d.Properties
	}
	return e.Content().JSON
}

// fit truncates an entity of a collection to the given capacity, and calls [Read.Count].
func (s *PageWriter) fit(col entity.CollectionID, e *visible.Entity, d *wire.Details, capacity int) error {
	t, loaded := s.truncator, len(e.Content().JSON)
	t.apply(e, d, capacity)
	if d.Truncated != 0 && t.ForScript {
		t.sources = append(t.sources, truncatedSource{PageWriter{call: s.call, view: s.view, project: s.project}, entity.End{Collection: col, Seq: e.Content().Seq}})
	}
	return s.collected.count(loaded, len(propertiesOf(e, d)))
}

// Properties returns the JSON object that an entity had before it was truncated.
// number is the entity's [wire.Details.Truncated]. The view must still be open.
// The function reserve is like [Read.Reserve].
func (t *Truncator) Properties(number int, reserve func(bytes int) error) ([]byte, error) {
	if number < 1 || number > len(t.sources) {
		return nil, fault.New(fault.IllegalArgument, "unknown truncated entity %d", number)
	}
	s := t.sources[number-1].writer
	end := t.sources[number-1].end
	stored, _, err := storage.ReadEntity(s.view.Transient(), s.call.Req.App.Number, end.Collection, end.Seq)
	if err != nil {
		return nil, err
	}
	s.collected = &collector{}
	s.path = collectionPath
	s.shapes = map[entity.CollectionID]collectionFormat{}
	e, shape, err := s.filterRow(&query.Row{Collection: end.Collection, Entity: stored}, (*visible.Filter).Read)
	var d wire.Details
	if err != nil {
		return propertiesOf(&e, &d), err
	}
	if s.project != nil {
		defer s.project.Reset(s.project.Mark())
		err = s.reduce(&e, shape.Type, &d, reserve)
	}
	return propertiesOf(&e, &d), err
}
