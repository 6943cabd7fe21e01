package document

import (
	"strings"
	"unicode"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// CleanPath returns the stored form of an entity's path property, without leading, trailing or
// repeated slashes.
func CleanPath(path string) string {
	for strings.Contains(path, "//") {
		path = strings.ReplaceAll(path, "//", "/")
	}
	return strings.Trim(path, "/")
}

// CheckNames validates the document's name and path according to the rules of type t, and
// normalizes the path. It returns an IllegalArgument error if either is invalid.
func (d *Document) CheckNames(t *schema.Type) error {
	if t.ReservedName != "" {
		if name, ok := d.Text(t.Aliases[0]); ok && strings.EqualFold(name, t.ReservedName) {
			return fault.New(fault.IllegalArgument, "%s %q is reserved", t.Aliases[0], name).WithProperty(t.Aliases[0])
		}
	}
	if t.RestrictedPath && d.Has("path") {
		if err := d.checkPath(t); err != nil {
			return err
		}
	}
	if t.ReferencedByID() {
		name, _ := d.Text(t.Aliases[0])
		if _, isID := entity.ParseID(strings.TrimSpace(name)); isID {
			return fault.New(fault.IllegalArgument, "%s %s must not look like a UUID", t.Name, t.Aliases[0]).WithProperty(t.Aliases[0])
		}
	}
	return nil
}

func (d *Document) checkPath(t *schema.Type) error {
	sent, _ := d.Text("path")
	path := CleanPath(sent)
	if path == "" {
		return fault.New(fault.IllegalArgument, "%s path must contain letters or digits", t.Name).WithProperty("path")
	}
	for _, c := range path {
		if !unicode.IsLetter(c) && !unicode.IsDigit(c) && !strings.ContainsRune("-./", c) {
			return fault.New(fault.IllegalArgument, "%s path %.100q contains invalid character %q; use only letters, digits, '-', '.' and '/'", t.Name, path, c).WithProperty("path")
		}
	}
	if path == sent {
		return nil
	}
	d.ReplaceString("path", path)
	return nil
}

// DropSealed removes the secret properties that are stored encrypted and separately from the
// entity.
func (d *Document) DropSealed(t *schema.Type) {
	for _, name := range t.Sealed {
		d.Consume(name)
	}
}
