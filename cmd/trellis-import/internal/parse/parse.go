// Package parse reads Parse Server exports. An export has one file per class, written by the Parse
// API, the Parse dashboard, mongoexport or mongodump.
//
// A Parse pointer is converted to both a connection and a property that holds the target entity's
// ID. A Parse relation is read from a separate file named _Join:key:Class and converted to
// connections.
package parse

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	userClass         = "_User"
	roleClass         = "_Role"
	installationClass = "_Installation"
	schemaTable       = "_SCHEMA"
	joinPrefix        = "_Join"
)

var (
	// tableFile matches the name of a file that contains the documents of a database table.
	tableFile = regexp.MustCompile(`(?i)^(.+?)\.(json|ndjson|jsonl|bson)(?:\.gz)?$`)
	className = regexp.MustCompile(`^_?[A-Za-z]\w*$`)
	// colons restores the colons that tools replace, because Windows forbids them in file names.
	colons = strings.NewReplacer("%3A", ":", "%3a", ":", "\ua789", ":", "\uf03a", ":", "\uf022", ":", "\uff1a", ":")
)

// builtInCollections maps the classes that have an equivalent in Trellis to its name.
var builtInCollections = map[string]string{userClass: "users", roleClass: "roles", installationClass: "devices"}

// serverClasses lists the classes that contain Parse Server's internal state rather than
// application data.
var serverClasses = []string{"_Session", "_PushStatus", "_JobStatus", "_JobSchedule", "_Hooks", "_Idempotency", "_GraphQLConfig"}

// reader holds the state that is shared across the classes of an export.
type reader struct {
	spool   *importer.Spool
	tables  map[string][]importer.File // keyed by the name of the class or MongoDB collection
	isDump  bool                       // whether mongodump wrote the files, so that a missing table is empty
	classes map[string]*class
	objects map[entity.ID]uint64 // hash of each object, which detects conflicting copies
	uploads map[string]*upload   // keyed by file name
	roles   roles
}

// Read converts the files of a Parse export and adds the result to a spool. It returns an error if
// a file is malformed or if there is no class file.
func Read(files []importer.File, to *importer.Spool) error {
	r := &reader{
		spool: to, tables: map[string][]importer.File{}, classes: map[string]*class{}, objects: map[entity.ID]uint64{},
		uploads: map[string]*upload{},
		roles:   roles{byName: map[string]*role{}, byID: map[string]*role{}, needGroup: map[string]bool{}, taken: map[string]bool{"role guest": true, "role default": true}},
	}
	// The classes are scanned before they are converted, because property names depend on all values
	// and an object can refer to any class.
	for _, step := range []func() error{
		func() error { return r.classify(files) }, r.readSchema, r.findClasses, r.readGridFS,
		r.eachClass((*class).scan), r.eachClass((*class).convert), r.readJoins, r.addRoles, r.addUnusedUploads,
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) eachClass(fn func(*class) error) func() error {
	return func() error {
		for _, name := range slices.Sorted(maps.Keys(r.classes)) {
			if err := fn(r.classes[name]); err != nil {
				return err
			}
		}
		return nil
	}
}

// tableOf returns the name of the table in a file, or "" if the file is not a table.
func tableOf(f importer.File) (table string, isBSON bool) {
	m := tableFile.FindStringSubmatch(path.Base(filepath.ToSlash(f.Name)))
	if m == nil {
		return "", false
	}
	return colons.Replace(m[1]), strings.EqualFold(m[2], "bson")
}

// classify sorts the files into tables and uploads, and reports all others.
func (r *reader) classify(files []importer.File) error {
	dirOf := func(f importer.File) string { return path.Dir(filepath.ToSlash(f.Name)) }
	var schemaFile *importer.File
	prefix := ""
	classDirs := map[string]bool{}
	dumps := map[string]bool{}
	for i, f := range files {
		table, isBSON := tableOf(f)
		dumps[table] = dumps[table] || isBSON
		r.isDump = r.isDump || (isBSON && strings.HasSuffix(table, schemaTable))
		if strings.HasPrefix(table, "_") {
			classDirs[dirOf(f)] = true
		}
		// The Parse Server option collectionPrefix applies to all tables.
		if before, ok := strings.CutSuffix(table, schemaTable); ok {
			if schemaFile != nil {
				return fmt.Errorf("found more than one schema: %s and %s; import one application at a time", schemaFile.Name, f.Name)
			}
			schemaFile, prefix = &files[i], before
		}
	}
	for _, f := range files {
		table, _ := tableOf(f)
		table = strings.TrimPrefix(table, prefix)
		switch dumped, isMetadata := strings.CutSuffix(table, ".metadata"); {
		case path.Base(dirOf(f)) == "files" && !classDirs[dirOf(f)]:
			r.uploads[path.Base(filepath.ToSlash(f.Name))] = &upload{file: f}
		case isMetadata && (dumps[dumped] || dumps[prefix+dumped]): // index definitions
		case r.isDump && (table == "prelude" || strings.HasPrefix(table, "system.")): // MongoDB's own data
		case className.MatchString(table), strings.HasPrefix(table, joinPrefix), table == gridFiles, table == gridChunks:
			r.tables[table] = append(r.tables[table], f)
		default:
			r.spool.Drop("file "+f.Name+", whose name is not CLASS.json or CLASS.bson", 1)
		}
	}
	if len(r.tables) == 0 {
		return errors.New("no class files found; each must be named CLASS.json or CLASS.bson")
	}
	return nil
}

// rejection is an error that affects only one object.
type rejection string

func (r rejection) Error() string { return string(r) }

// forEachObject calls fn for each object in a table. An invalid object, or a [rejection] from fn,
// does not stop the iteration. It is added to the report unless isScan is set.
func (r *reader) forEachObject(table string, isScan bool, fn func(at importer.Location, raw []byte, o object) error) error {
	read, expected := 0, 0
	for _, f := range r.tables[table] {
		at := importer.Location{File: f.Name}
		visit := func(raw []byte) error {
			read++
			at.Line++
			at.Name = fmt.Sprint("object ", at.Line)
			o, err := decode(raw)
			if err == nil {
				err = fn(at, raw, o)
				if _, rejected := errors.AsType[rejection](err); !rejected {
					return err
				}
			}
			if !isScan {
				r.spool.Reject(at, err)
			}
			return nil
		}
		in, err := f.Open()
		if err == nil {
			count := 0
			if _, isBSON := tableOf(f); isBSON {
				err = readBSON(in, visit)
			} else {
				count, err = readJSON(in, visit)
			}
			expected, err = max(expected, count), errors.Join(err, in.Close())
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", f.Name, err)
		}
	}
	if !isScan {
		r.spool.Drop("objects of "+table+" that the export counts but does not contain", expected-read)
	}
	return nil
}

// class returns the named class, and adds it if it is new.
func (r *reader) class(name string) *class {
	if r.classes[name] == nil {
		r.classes[name] = &class{reader: r, name: name, columns: map[string]string{}, needsJoin: map[string]bool{}}
	}
	return r.classes[name]
}

// findClasses assigns a collection to each class that is imported.
func (r *reader) findClasses() error {
	for _, table := range slices.Sorted(maps.Keys(r.tables)) {
		switch {
		case slices.Contains(serverClasses, table):
			err := r.forEachObject(table, true, func(importer.Location, []byte, object) error {
				r.spool.Skip("objects of class "+table, 1)
				return nil
			})
			if err != nil {
				return err
			}
		case table != schemaTable && !strings.HasPrefix(table, joinPrefix) && className.MatchString(table):
			r.class(table)
		}
	}
	return r.eachClass(func(c *class) (err error) {
		if r.tables[c.name] == nil && !r.isDump {
			r.spool.Drop("class "+c.name+", which is in "+schemaTable+" but has no file; export it, or add an empty "+c.name+".json if it has no objects", 1)
		}
		c.collection = builtInCollections[c.name]
		if c.collection != "" {
			return nil
		}
		name := c.name
		if rest, ok := strings.CutPrefix(name, "_"); ok {
			name = "parse-" + rest
		}
		c.collection, err = r.spool.NewCollection(name)
		return err
	})()
}

func entityID(class, id string) entity.ID { return importer.EntityID("parse", class, id) }
