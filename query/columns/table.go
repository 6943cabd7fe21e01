package columns

import (
	"errors"
	"slices"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// ErrNoRoom is the error of a table whose segments do not fit in the cache.
var ErrNoRoom = errors.New("columns: cache has no room for the segments")

// Source reads the entities of a table's view.
type Source interface {
	// Scan calls visit for each entity with a sequence number from first to last, newest first. The
	// argument passes is the number of times that visit parses an entity.
	Scan(first, last entity.Seq, passes int, visit func(*entity.Entity)) error
	// Get reads one entity, which is valid until the next call.
	Get(seq entity.Seq) (e entity.Entity, found bool, err error)
	// Reserve charges more working memory. If it cannot, the other methods fail from then on.
	Reserve(bytes int)
}

// Table provides the segments of a collection as one view has them. It is not safe for concurrent
// use.
type Table struct {
	columns  []Column
	names    []string
	contents []*content
	editors  []*editor // nil elements until they are needed
	reader   reader
	changed  []uint16
	block    Block
	reserved int // total of the calls of [Source.Reserve]
}

// Add returns the number of a column, and adds the column if necessary.
func (t *Table) Add(c Column) int {
	if at := slices.Index(t.columns, c); at >= 0 {
		return at
	}
	t.columns = append(t.columns, c)
	t.names = append(t.names, c.name())
	t.contents = append(t.contents, &content{column: c})
	t.editors = append(t.editors, nil)
	t.block.Segments = append(t.block.Segments, nil)
	return len(t.columns) - 1
}

// Len returns the number of columns.
func (t *Table) Len() int { return len(t.columns) }

// Block holds the segments of one block.
type Block struct {
	Segments []*Segment // by the number of the column

	first entity.Seq
	rows  []uint16 // by position; empty until it is needed
}

// All returns the positions of all entities.
func (b *Block) All() Bitmap { return firstN(len(b.Segments[0].Codes)) }

// Seq returns the sequence number of the entity at a position.
func (b *Block) Seq(position uint16) entity.Seq {
	if len(b.Segments[0].Codes) == storage.BlockRows {
		return b.first + entity.Seq(position)
	}
	if len(b.rows) == 0 {
		b.rows = b.Segments[0].rows.Ascending(b.rows)
	}
	return b.first + entity.Seq(b.rows[position])
}

// Read returns a block, which is valid until the next call. It builds or updates the segments that
// the cache lacks, and caches them. The table must have a column.
func (t *Table) Read(cache *storage.Segments, source Source, number int) (*Block, error) {
	b := &t.block
	b.first = entity.Seq(number) * storage.BlockRows // #nosec G115 -- not negative
	b.rows = b.rows[:0]
	t.changed = t.changed[:0]
	var absent, outdated []int
	for i, name := range t.names {
		before := len(t.changed)
		var cached storage.Segment
		cached, t.changed = cache.Get(number, name, t.changed)
		b.Segments[i], _ = cached.(*Segment)
		if cached == nil || b.Segments[i].isWorn() {
			b.Segments[i] = nil
			absent = append(absent, i)
		} else if len(t.changed) > before {
			outdated = append(outdated, i)
		}
	}
	if err := t.edit(cache, number, absent, func() error { return t.build(source, absent) }); err != nil {
		return nil, err
	}
	return b, t.edit(cache, number, outdated, func() error { return t.update(source, outdated) })
}

// edit replaces the segments of some columns with the result of change.
func (t *Table) edit(cache *storage.Segments, number int, columns []int, change func() error) error {
	if len(columns) == 0 {
		return nil
	}
	var contents []*content
	for _, i := range columns {
		if t.editors[i] == nil {
			t.editors[i] = new(editor)
		}
		t.editors[i].start(t.block.Segments[i])
		contents = append(contents, t.contents[i])
	}
	t.reader.use(contents)
	if err := change(); err != nil {
		return err
	}
	for _, i := range columns {
		t.block.Segments[i] = t.editors[i].finish()
		if !cache.Put(number, t.names[i], t.block.Segments[i]) {
			return ErrNoRoom
		}
	}
	return nil
}

func (t *Table) build(source Source, columns []int) error {
	first := t.block.first
	return source.Scan(first, first+storage.BlockRows-1, t.reader.passes(), func(e *entity.Entity) {
		t.set(columns, e)
		t.reserve(source, columns)
	})
}

func (t *Table) update(source Source, columns []int) error {
	t.reserve(source, columns)
	slices.Sort(t.changed)
	for _, row := range slices.Backward(slices.Compact(t.changed)) {
		e, found, err := source.Get(t.block.first + entity.Seq(row))
		if err != nil {
			return err
		}
		if found {
			t.set(columns, &e)
			t.reserve(source, columns)
			continue
		}
		for _, i := range columns {
			t.editors[i].remove(int(row))
		}
	}
	return nil
}

func (t *Table) set(columns []int, e *entity.Entity) {
	t.reader.read(e)
	for _, i := range columns {
		t.editors[i].set(int(e.Seq%storage.BlockRows), t.contents[i])
	}
}

// reserve charges the segments that are being edited, and the copies that their growth can need.
func (t *Table) reserve(source Source, columns []int) {
	const copies = 3
	needed := 0
	for _, i := range columns {
		needed += copies * t.editors[i].next.Size()
	}
	if needed > t.reserved {
		source.Reserve(needed - t.reserved)
		t.reserved = needed
	}
}
