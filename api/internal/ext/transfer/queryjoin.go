package transfer

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/projection"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxJoinedBytes limits the value of a joined column, because many rows can repeat it.
const maxJoinedBytes = 4 << 10

// joinedColumn is a column of an export that follows a reference, such as "supplier.name".
type joinedColumn struct {
	reference, path string // case-folded
	collection      entity.CollectionID
	typ             string
	alias           string                 // random name under which the value is added to an entity
	projection      *projection.Projection // selects the path
}

// findJoins replaces the property of each column that follows a reference with an alias. The query
// selects only the reference.
func (f *resultSet) findJoins(columns []ql.Column) error {
	if len(columns) == 0 {
		return nil
	}
	app, q := f.request.App, f.request.Query
	settings, _, err := storage.SettingsByName(f.view, app, f.request.From.Name)
	if err != nil {
		return err
	}
	for i := range columns {
		path := casefold.String(columns[i].Property)
		reference := model.FollowedReference(&settings, path)
		if reference == "" {
			continue
		}
		typ, err := schema.Of(model.TargetOf(&settings, reference))
		if err != nil {
			return err
		}
		j := joinedColumn{reference: reference, path: path[len(reference)+1:], typ: typ.Name, alias: entity.NewID().String()}
		if j.collection, _, err = storage.ReadCollectionID(f.view, app, model.TargetOf(&settings, reference)); err != nil {
			return err
		}
		column := ql.Column{Label: j.alias, Property: j.path}
		j.projection = projection.Of(&ql.Query{Columns: []ql.Column{column}, Labeled: true})
		f.joins = append(f.joins, j)
		columns[i].Property = j.alias
		q.Columns[i].Property = reference
	}
	return nil
}

// join returns an entity that also has the values of the joined columns.
func (f *resultSet) join(e *entity.Entity) (*entity.Entity, error) {
	if len(f.joins) == 0 {
		return e, nil
	}
	object := jsontext.Extend(e.JSON)
	for i := range f.joins {
		j := &f.joins[i]
		m, found := jsontext.Find(e.JSON, j.reference)
		if !found {
			continue
		}
		value, err := f.joinedValue(j, m.Value)
		if err != nil {
			return nil, err
		}
		if len(value) > maxJoinedBytes {
			return nil, fault.New(fault.IllegalArgument, "column %.100q of entity %s exceeds %d bytes; export the referenced collection instead", j.reference+"."+j.path, e.ID, maxJoinedBytes)
		}
		object.Name(j.alias).Raw(value)
	}
	joined := *e
	joined.JSON = object.Finish()
	return &joined, nil
}

// joinedValue returns the value of a column for a UUID, or an array of them for a list.
func (f *resultSet) joinedValue(j *joinedColumn, reference []byte) ([]byte, error) {
	if reference[0] != '[' {
		return f.targetValue(j, reference)
	}
	list, size := jsontext.BuildArray(nil), 0
	for id := range jsontext.Elements(reference) {
		value, err := f.targetValue(j, id)
		if err != nil {
			return nil, err
		}
		list.Raw(value)
		size += len(value)
		if size > maxJoinedBytes {
			break
		}
	}
	return list.Finish(), nil
}

// targetValue returns null if the target or its property is missing.
func (f *resultSet) targetValue(j *joinedColumn, quotedID []byte) ([]byte, error) {
	text, _ := jsontext.Value(quotedID).Text()
	id, _ := entity.ParseID(text)
	target, exists, err := storage.ReadEntityByID(f.view, f.request.App, j.collection, id)
	if !exists {
		return []byte("null"), err
	}
	defer j.projection.Reset(j.projection.Mark())
	object, err := j.projection.ReduceStored(&target, j.typ, func(int) error { return nil })
	if err != nil {
		return nil, err
	}
	if m, found := jsontext.Find(object, j.alias); found {
		return slices.Clone(m.Value), nil
	}
	return []byte("null"), nil
}
