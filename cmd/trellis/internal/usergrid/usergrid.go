// Package usergrid reads exports written by Apache Usergrid servers and tools. It supports exports
// from the management API, zip archives of an application, and the output of three Usergrid tools:
// Export, ExportApp and the Python exporter.
//
// Package storage/transfer parses the objects in the files. This package interprets the file
// layout: it determines which application a file belongs to, and whether the file contains entities
// or an uploaded asset.
package usergrid

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/legacyhash"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// Options configures a Usergrid import.
type Options struct {
	App  string // name of the target application
	Salt string // salt that Usergrid prepended to passwords before hashing them; not used for bcrypt hashes
}

// Read converts the files of a Usergrid export and adds the result to a spool. If the files belong
// to several applications, it reads only the files of the application named o.App. It returns an
// error if a file is malformed or does not contain application data.
func Read(files []importer.File, o Options, to *importer.Spool) error {
	files, err := filterByApplication(keepNewest(files, to), o.App, to)
	if err != nil {
		return err
	}
	r := &reader{
		options: o, spool: to, fileMetadata: map[entity.ID]json.RawMessage{}, needsFile: map[entity.ID]bool{},
		modified: map[entity.ID]int64{}, roles: map[string]bool{}, names: map[[16]byte]bool{},
	}
	for _, f := range files {
		if err := r.read(f); err != nil {
			return fmt.Errorf("read %s: %w", f.Name, err)
		}
	}
	if !r.foundData && len(r.assetFiles) == 0 {
		return errors.New("the input contains no Usergrid entities, connections or files")
	}
	r.attach()
	r.restrict()
	return nil
}

// File name patterns of the various exporters. Timestamps in file names are Unix milliseconds.
var (
	// managementFile matches the files of a management API export, which are named APP.TIME.json or
	// APP.COLLECTION.TIME.json.
	managementFile = regexp.MustCompile(`^([^.]+)(?:\.[^.]+)?\.\d{10,}\.json$`)
	exportFile     = regexp.MustCompile(`^(?:application|collections)\.(.+)\.\d{10,}\.json$`) // files written by Usergrid's Export tool
	// batchFile matches the data files that Usergrid's Export tool 2.x writes to the APP/COLLECTION
	// directory.
	batchFile = regexp.MustCompile(`^(.+)_(?:data|connections|dictionaries)_\d+(?:\.json)?$`)
	// idsFile matches the files of Usergrid's Export tool 2.x that contain only entity IDs.
	idsFile = regexp.MustCompile(`^(.+)_\d+$`)
	// assetsFile matches the asset files that Usergrid's Export tool 2.x writes to the
	// APP/COLLECTION/files directory.
	assetsFile = regexp.MustCompile(`^(.+)_assets_(?:\d+\.json|([0-9a-fA-F-]{36}))$`)
	appFile    = regexp.MustCompile(`^(.+)-\d+\.(?:entities|connections)$`) // files written by Usergrid's ExportApp tool
	// pythonFile matches the files that Usergrid's Python exporter writes to the ORG/APP directory.
	pythonFile = regexp.MustCompile(`_(?:entity|edge)-data-\d+\.txt$`)
	otherFile  = regexp.MustCompile(`^(?:organization\..+\.json|metadata\.json|stats\.json|.+\.log)$`) // export metadata and logs
	adminsFile = regexp.MustCompile(`^admin-user(?:s|-metadata)\..+\.json$`)
)

// applicationOf returns the application name that is encoded in a file's path, or "" if the path
// has none.
func applicationOf(name string) string {
	name = filepath.ToSlash(name)
	base := path.Base(name)
	dir := path.Dir(name)
	if m := exportFile.FindStringSubmatch(base); m != nil {
		return m[1]
	}
	if m := appFile.FindStringSubmatch(base); m != nil {
		return m[1]
	}
	switch m := batchFile.FindStringSubmatch(base); {
	case m != nil && path.Base(dir) == m[1]:
		return path.Base(path.Dir(dir))
	case pythonFile.MatchString(base):
		return path.Base(dir)
	case assetsFile.MatchString(base) && path.Base(dir) == "files":
		return path.Base(path.Dir(path.Dir(dir)))
	case otherFile.MatchString(base), adminsFile.MatchString(base):
		return ""
	}
	if m := managementFile.FindStringSubmatch(base); m != nil {
		return m[1]
	}
	return ""
}

// timestampedFile matches a file name that includes the time of the export.
var timestampedFile = regexp.MustCompile(`^(.+)\.(\d{10,})\.json$`)

// keepNewest filters the list so that only the newest version remains of any file that was exported
// more than once. An import does not overwrite existing entities, so the older data would otherwise
// take precedence.
func keepNewest(files []importer.File, to *importer.Spool) []importer.File {
	last := map[string]string{}
	parts := func(f importer.File) (name, time string) {
		if m := timestampedFile.FindStringSubmatch(f.Name); m != nil {
			return m[1], m[2]
		}
		return f.Name, ""
	}
	for _, f := range files {
		if name, time := parts(f); len(time) > len(last[name]) || (len(time) == len(last[name]) && time > last[name]) {
			last[name] = time
		}
	}
	return slices.DeleteFunc(slices.Clone(files), func(f importer.File) bool {
		name, time := parts(f)
		old := time != last[name]
		if old {
			to.Skip("file "+f.Name+", because a newer version exists", 1)
		}
		return old
	})
}

// filterByApplication returns the files that belong to app or to no particular application. If the
// files cover only one application, it returns all of them.
func filterByApplication(files []importer.File, app string, to *importer.Spool) ([]importer.File, error) {
	var names []string
	for _, f := range files {
		name := applicationOf(f.Name)
		if name != "" && !slices.ContainsFunc(names, func(other string) bool { return strings.EqualFold(other, name) }) {
			names = append(names, name)
		}
	}
	if len(names) < 2 {
		return files, nil
	}
	// Some export tools name an application ORG-APP. If several such names end in the requested
	// application name, choose the shortest, so that "shop" selects acme-shop rather than
	// acme-my-shop.
	selected := ""
	for _, name := range names {
		if strings.EqualFold(name, app) {
			selected = name
			break
		}
		if strings.HasSuffix(strings.ToLower(name), "-"+strings.ToLower(app)) && (selected == "" || len(name) < len(selected)) {
			selected = name
		}
	}
	if selected == "" {
		return nil, fmt.Errorf("input contains multiple applications (%s) but none named %s", strings.Join(names, ", "), app)
	}
	for _, name := range names {
		if name != selected {
			to.Skip("application "+name+", which needs a separate import", 1)
		}
	}
	return slices.DeleteFunc(slices.Clone(files), func(f importer.File) bool {
		name := applicationOf(f.Name)
		return name != "" && !strings.EqualFold(name, selected)
	}), nil
}

// reader holds the state that is shared across the files of an export.
type reader struct {
	options      Options
	spool        *importer.Spool
	assetFiles   []assetFile
	fileMetadata map[entity.ID]json.RawMessage // file metadata, by entity ID
	needsFile    map[entity.ID]bool            // entities that have file metadata
	modified     map[entity.ID]int64           // modification time of each entity that was read
	roles        map[string]bool               // results of importer.DefaultRole
	names        map[[16]byte]bool             // hashes of the collection and the name of each entity
	foundData    bool                          // whether the input contains an object that is not empty
}

// assetFile associates an uploaded file with the entity that it belongs to.
type assetFile struct {
	collection string
	id         entity.ID
	file       importer.File
}

func (r *reader) read(f importer.File) error {
	name := filepath.ToSlash(f.Name)
	base := path.Base(name)
	dir := path.Base(path.Dir(name))
	if m := assetsFile.FindStringSubmatch(base); m != nil && dir == "files" {
		if id, ok := entity.ParseID(m[2]); ok {
			r.assetFiles = append(r.assetFiles, assetFile{m[1], id, f})
			return nil
		}
		return r.readFileMetadata(f)
	}
	ids := idsFile.FindStringSubmatch(base)
	switch {
	case otherFile.MatchString(base), ids != nil && ids[1] == dir:
		return nil
	case adminsFile.MatchString(base):
		return errors.New("cannot import administrators into an application; invite them to the organization instead")
	case path.Ext(base) == ".csv":
		return errors.New("CSV exports are not supported; use a JSON export")
	}
	in, err := f.Open()
	if err != nil {
		return err
	}
	defer in.Close()
	lines := transfer.NewReader(in)
	if m := batchFile.FindStringSubmatch(base); m != nil {
		lines.DefaultType = m[1]
	}
	return r.readLines(lines, f.Name)
}

// readLines adds all objects in a JSON file to the spool.
func (r *reader) readLines(in *transfer.Reader, file string) error {
	for {
		line, err := in.Next()
		r.foundData = r.foundData || (!in.Broken() && (err != nil || line.Kind != transfer.KindBlank))
		switch {
		case errors.Is(err, io.EOF):
			if in.Position().Offset == 0 {
				return nil // Some tools write empty files.
			}
			return in.Verify()
		case err != nil && in.Broken():
			return err
		case err != nil:
			r.spool.Reject(importer.Location{File: file}, err)
			continue
		case line.Kind == transfer.KindHeader:
			return errors.New("file is a Trellis export; omit --from")
		}
		if e := line.Entity; e != nil {
			for i := range e.Credentials {
				e.Credentials[i].Value = legacyhash.WithSalt(e.Credentials[i].Value, r.options.Salt)
			}
		}
		at := importer.Location{File: file, Line: line.Number}
		if line.Kind == transfer.KindEntity {
			r.inspect(at, line.Entity)
			r.roles[importer.DefaultRole(line)] = true
		}
		if err := r.spool.Add(at, line); err != nil {
			return err
		}
	}
}

// inspect records the parts of an entity that cannot be imported from its line.
func (r *reader) inspect(at importer.Location, e *transfer.Entity) {
	if modified, seen := r.modified[e.ID]; !seen {
		r.recordName(e)
	} else if modified != e.Modified {
		r.spool.Reject(at, fmt.Errorf("the input contains several versions of entity %s, of which only one is imported", e.ID))
	}
	r.modified[e.ID] = e.Modified
	t, err := schema.Of(e.Collection)
	if err != nil {
		return
	}
	if len(t.Sealed) == 0 && !bytes.Contains(e.JSON, []byte(`"file-metadata"`)) {
		return
	}
	var properties map[string]any
	_ = json.Unmarshal(e.JSON, &properties) // The server reports an invalid entity.
	if properties["file-metadata"] != nil {
		r.needsFile[e.ID] = true
	}
	if slices.ContainsFunc(t.Sealed, func(name string) bool { return properties[name] != nil }) {
		r.spool.Drop("keys and certificates of "+t.Collection+", which must be set again", 1)
	}
}

// recordName adds an entity's collection to [importer.Spool.RepeatedNames] if an earlier entity has
// the same name. Usergrid does not reliably keep names unique.
func (r *reader) recordName(e *transfer.Entity) {
	t, err := schema.Of(e.Collection)
	if err != nil {
		return
	}
	m, named := jsontext.Find(e.JSON, "name")
	if !named || jsontext.IsEmpty(m.Value) {
		return
	}
	if !schema.IsData(t.Collection, 0) || slices.Contains(r.spool.RepeatedNames, t.Collection) {
		return
	}
	name, isString := m.Text()
	if !isString { // The server converts a number or a boolean to a string.
		name = string(m.Value)
	}
	sum := sha256.Sum256([]byte(t.Collection + "\x00" + casefold.String(strings.TrimSpace(name))))
	hash := [16]byte(sum[:])
	if r.names[hash] {
		r.spool.RepeatedNames = append(r.spool.RepeatedNames, t.Collection)
	}
	r.names[hash] = true
}

// readFileMetadata reads the metadata of assets whose contents are stored in separate files.
func (r *reader) readFileMetadata(f importer.File) error {
	in, err := f.Open()
	if err != nil {
		return err
	}
	defer in.Close()
	for d := json.NewDecoder(in); ; {
		var asset struct {
			UUID     string          `json:"uuid"`
			Metadata json.RawMessage `json:"file-metadata"`
		}
		if err := d.Decode(&asset); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if id, ok := entity.ParseID(asset.UUID); ok && len(asset.Metadata) > 0 && asset.Metadata[0] == '{' {
			r.fileMetadata[id] = asset.Metadata
		}
	}
}

// attach associates the asset files with their entities. It must be called after all input files
// have been read.
func (r *reader) attach() {
	for _, d := range r.assetFiles {
		delete(r.needsFile, d.id)
		r.spool.Attach(importer.Location{File: d.file.Name}, d.collection, d.id, d.file, r.fileMetadata[d.id])
	}
	r.spool.Drop("uploaded files that are missing from the export", len(r.needsFile))
}

// restrict makes the imported collections accessible only to administrators, unless the export
// includes both the "guest" role and the "default" role. Without those roles, the target
// application's own roles could grant more access than the source did.
func (r *reader) restrict() {
	if r.roles["guest"] && r.roles["default"] {
		r.spool.HasPermissions = true
		return
	}
	for _, collection := range r.spool.Collections() {
		r.spool.Restrict(collection, importer.Access{Reasons: []string{"the export does not contain both the guest role and the default role"}})
	}
}
