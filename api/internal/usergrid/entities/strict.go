package entities

import (
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// A strict write honors or rejects every part of its body. A member in [document.Document.Ignored]
// is accepted only if the entity has that value anyway, or if it is a system property of a copy, so
// that clients can send back the entities that they have read. [CheckCopy] detects edits of those.

// CheckIgnoredInNew is like [Call.CheckIgnored] for a new entity.
func (c *Call) CheckIgnoredInNew(doc *document.Document, item *command.NewEntity) error {
	ignored := slices.DeleteFunc(c.ignoredMembers(doc), func(p document.Property) bool { return p.Empty })
	return c.requireUnchanged(doc, ignored, &entity.Entity{ID: item.ID, Created: item.Created, JSON: item.JSON})
}

// CheckIgnored returns an IllegalArgument error if an update would not honor its strict body. The
// target t is nil for an update by query. It compares only with values that the caller may
// read, because the result would otherwise reveal them.
func (c *Call) CheckIgnored(doc *document.Document, t *command.Target) error {
	ignored := c.ignoredMembers(doc)
	if (len(ignored) == 0 && !isCopy(doc)) || t == nil {
		return c.requireUnchanged(doc, ignored, &entity.Entity{})
	}
	return c.ReadLatest(func(v *storage.View) error {
		row, found, err := c.FindRow(v.Transient(), c.Type, t)
		if err != nil {
			return err
		}
		if !found { // The write can only create the entity, which may honor the other members.
			ignored = slices.DeleteFunc(ignored, func(p document.Property) bool { return p.Empty || p.Key == "created" || !schema.Dropped(p.Key) })
			return c.requireUnchanged(doc, ignored, &entity.Entity{ID: t.ID})
		}
		f, err := c.Reader().Filter(v, c.Type)
		if err != nil {
			return err
		}
		f.SetPathGrant(func(*query.Row) (bool, error) {
			return c.Reader().IsCaller(c.Type, row.Entity.ID) || c.Reader().MayList(c.Type), nil
		})
		rendered, err := c.render(c.Kind, &row)
		if err != nil {
			return err
		}
		readable, err := f.Read(rendered)
		if err != nil {
			return err
		}
		if readable.IsZero() {
			return c.requireUnchanged(doc, ignored, &entity.Entity{ID: t.ID})
		}
		if err := c.requireUnchanged(doc, ignored, readable.Content()); err != nil {
			return err
		}
		return c.checkCopy(doc, readable.Content())
	})
}

// checkCopy calls [CheckCopy] if the body is a copy.
func (c *Call) checkCopy(doc *document.Document, e *entity.Entity) error {
	if !isCopy(doc) {
		return nil
	}
	id, _ := doc.UUID()
	if id != e.ID {
		return nil
	}
	var system jsontext.Builder
	for _, p := range doc.Ignored {
		if schema.Dropped(p.Key) {
			system.Name(p.Key).Raw(p.Value)
		}
	}
	text := system.Finish()
	return c.Req.Compute(len(e.JSON)+len(text), func() error { return CheckCopy(text, e) })
}

// CheckCopy returns an IllegalArgument error if a copy of e has times or file metadata that an
// update would ignore. system is a JSON object with the system properties of the copy.
func CheckCopy(system []byte, e *entity.Entity) error {
	metadata, _ := jsontext.Find(system, "metadata")
	etag, hasETag := jsontext.FindText(metadata.Value, "etag")
	if hasETag && etag == "" {
		return nil // The SDK's placeholder for a pending create has estimated times.
	}
	// The SDK also advances "modified" for a pending update, so only an earlier time is an edit.
	earliest := e.Created
	if version, ok := entity.ParseETag(etag); ok {
		earliest = version.Modified
	}
	for m := range jsontext.Members(system) {
		if jsontext.IsEmpty(m.Value) {
			continue
		}
		ms, err := strconv.ParseInt(string(m.Value), 10, 64)
		edited := false
		switch m.Name() {
		case "created":
			edited = err != nil || ms != e.Created
		case "modified":
			edited = err != nil || (ms < earliest && ms != e.Modified)
		case command.FileMetadata:
			stored, _ := jsontext.Find(e.JSON, command.FileMetadata)
			equal, tooLarge := model.Equal(work.NewMeter(command.DefaultBudget), stored.Value, m.Value)
			edited = !equal || tooLarge != nil
		}
		if edited {
			return fault.New(fault.IllegalArgument, "property %q is set by the server, and differs from the stored entity; omit it, or read the entity again", m.Name()).WithProperty(m.Name())
		}
	}
	return nil
}

// ignoredMembers returns the ignored members that must be compared with the entity.
func (c *Call) ignoredMembers(doc *document.Document) []document.Property {
	copied := isCopy(doc)
	return slices.DeleteFunc(slices.Clone(doc.Ignored), func(p document.Property) bool {
		switch {
		case !schema.Dropped(p.Key):
			return false
		case p.Empty:
			return p.Key != command.FileMetadata
		case p.Key == "type":
			return p.Value[0] == '"' && jsontext.Unquote(p.Value) == c.Type.Name
		case p.Key == "metadata":
			return hasAnyMember(p.Value, "path", "expand", "distance", "truncated") && copied
		}
		return copied
	})
}

// isCopy reports whether a body has the system properties of an entity that was read.
func isCopy(doc *document.Document) bool {
	_, hasID := doc.UUID()
	_, hasCreated := doc.Time("created")
	_, hasModified := doc.Time("modified")
	return (hasID && hasCreated && hasModified) ||
		slices.ContainsFunc(doc.Ignored, func(p document.Property) bool { return p.Key == "metadata" && hasAnyMember(p.Value, "etag") })
}

// isCopyFromCollection reports whether a body's metadata has a path in the call's collection.
func (c *Call) isCopyFromCollection(doc *document.Document) bool {
	id, _ := doc.UUID()
	return slices.ContainsFunc(doc.Ignored, func(p document.Property) bool {
		if p.Key != "metadata" || p.Value[0] != '{' {
			return false
		}
		path, _ := jsontext.FindText(p.Value, "path")
		return path == "/"+c.Type.Collection+"/"+id.String()
	})
}

// hasAnyMember reports whether a JSON value is an object with one of the given members.
func hasAnyMember(value []byte, names ...string) bool {
	return value[0] == '{' && slices.ContainsFunc(names, func(name string) bool {
		_, found := jsontext.Find(value, name)
		return found
	})
}

// requireUnchanged returns an error for the first ignored member whose value e does not have.
func (c *Call) requireUnchanged(doc *document.Document, ignored []document.Property, e *entity.Entity) error {
	if len(ignored) == 0 {
		return nil
	}
	id, _ := doc.UUID()
	modified, _ := doc.Time("modified")
	// A copy can have the type of another collection.
	isOtherVersion := isCopy(doc) && (id != e.ID || modified != e.Modified)
	meter := work.NewMeter(command.DefaultBudget)
	for _, p := range ignored {
		same := false
		switch {
		case p.Key == "type":
			same = isOtherVersion && !c.isCopyFromCollection(doc)
		case p.Key == "uuid":
			same = id == e.ID && !id.IsZero()
		case p.Key == "created":
			same = e.JSON != nil && string(p.Value) == strconv.FormatInt(e.Created, 10)
		case p.Key == "modified":
			same = e.Modified != 0 && modified == e.Modified
		default:
			err := c.Req.Compute(len(e.JSON)+len(p.Value), func() error {
				stored, found := jsontext.Find(e.JSON, p.Key)
				equal, tooLarge := model.Equal(meter, stored.Value, p.Value)
				isUnsetFlag := !found && string(p.Value) == "false" && !schema.DroppedOnUpdate(p.Key)
				same = e.JSON != nil && ((equal && tooLarge == nil) || isUnsetFlag)
				return nil
			})
			if err != nil {
				return err
			}
		}
		if !same {
			return fault.New(fault.IllegalArgument, "this write cannot set or change property %.100q in collection %s; omit it, or use another name",
				p.Key, c.Type.Collection).WithProperty(p.Key)
		}
	}
	return nil
}

// CheckStrictFields returns an IllegalArgument error if the body of a strict request has a field
// that is not listed in known. It is for writes whose body is not an entity.
func (c *Call) CheckStrictFields(known ...string) error {
	if !c.strict {
		return nil
	}
	return c.Req.CheckBodyFields(known...)
}

// RejectStrictBody returns an IllegalArgument error if a strict request has a body with any fields.
// It is for writes that do not read their body.
func (c *Call) RejectStrictBody() error {
	err := c.CheckStrictFields()
	if f := fault.ClientError(err); f != nil && f.Code == fault.IllegalArgument {
		return fault.New(f.Code, "%s; this request does not use its body, so change properties with PUT and select entities with ql", f.Message)
	}
	return err
}
