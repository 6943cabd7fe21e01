package parse

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/storage/transfer"
)

// These tables hold the files of Parse Server's default storage adapter, GridFS.
const gridFiles, gridChunks = "fs.files", "fs.chunks"

// upload is the content of a Parse file.
type upload struct {
	file        importer.File
	contentType string
	used        bool // whether an object refers to the file
}

// readGridFS assembles the files that are stored in the database.
func (r *reader) readGridFS() error {
	chunks := map[string]map[json.Number]*io.SectionReader{} // keyed by file ID and chunk number
	err := r.forEachObject(gridChunks, false, func(_ importer.Location, _ []byte, o object) (err error) {
		id := fmt.Sprint(fromExtendedJSON(o["files_id"]))
		n, _ := fromExtendedJSON(o["n"]).(json.Number)
		text, isString := fromExtendedJSON(o["data"]).(string)
		data, err := base64.StdEncoding.DecodeString(text)
		if err != nil || !isString {
			return rejection("chunk has no valid data")
		}
		if chunks[id] == nil {
			chunks[id] = map[json.Number]*io.SectionReader{}
		}
		chunks[id][n], err = r.spool.StoreChunk(data)
		return err
	})
	if err != nil {
		return err
	}
	err = r.forEachObject(gridFiles, false, func(_ importer.Location, _ []byte, o object) error {
		id := fmt.Sprint(fromExtendedJSON(o["_id"]))
		name, _ := o["filename"].(string)
		length, _ := fromExtendedJSON(o["length"]).(json.Number)
		missing, err := length.Float64()
		var parts []*io.SectionReader
		for n := range len(chunks[id]) {
			if part := chunks[id][json.Number(fmt.Sprint(n))]; part != nil {
				parts, missing = append(parts, part), missing-float64(part.Size())
			}
		}
		delete(chunks, id)
		isComplete := err == nil && missing == 0
		if !isComplete || name == "" {
			return rejection(fmt.Sprintf("file %q is incomplete in %s", name, gridChunks))
		}
		contentType, _ := o["contentType"].(string)
		r.uploads[name] = &upload{contentType: contentType, file: importer.File{Name: name, OpenRaw: func() (io.ReadCloser, error) {
			readers := make([]io.Reader, len(parts))
			for i, part := range parts {
				readers[i] = io.NewSectionReader(part, 0, part.Size())
			}
			return io.NopCloser(io.MultiReader(readers...)), nil
		}}}
		return nil
	})
	r.spool.Drop("files in "+gridChunks+" that are missing from "+gridFiles, len(chunks))
	return err
}

// fileNames returns the names of the Parse files in a value, at any depth.
func fileNames(value any) (names []string) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			names = append(names, fileNames(item)...)
		}
	case object:
		if name, _ := v["name"].(string); typeOf(v) == "File" {
			return []string{name}
		}
		for _, key := range slices.Sorted(maps.Keys(v)) {
			names = append(names, fileNames(v[key])...)
		}
	}
	return names
}

// attach creates an asset for one file of an object.
func (c *class) attach(at importer.Location, owner *transfer.Entity, objectID, name, verb string, isPublic bool) error {
	u := c.uploads[name]
	if u == nil {
		c.spool.Drop("contents of files of "+c.name+", which are in neither GridFS nor a directory named files; the properties keep the names and URLs", 1)
		return nil
	}
	u.used = true
	return c.spool.AddAsset(at, importer.Asset{
		ID: importer.EntityID("parse-file", c.name+"/"+objectID, name), Path: "/" + c.collection + "/" + objectID + "/" + name,
		File: u.file, ContentType: u.contentType, Public: isPublic,
	}, owner, verb)
}

// addUnusedUploads imports the files that no object refers to, because an application may have
// stored only their URLs. Each such asset is its own owner.
func (r *reader) addUnusedUploads() error {
	for _, name := range slices.Sorted(maps.Keys(r.uploads)) {
		if u := r.uploads[name]; !u.used {
			asset := importer.Asset{ID: importer.EntityID("parse-file", "", name), Path: "/parse-files/" + name, File: u.file, ContentType: u.contentType}
			if err := r.spool.AddAsset(importer.Location{File: u.file.Name}, asset, &transfer.Entity{ID: asset.ID}, ""); err != nil {
				return err
			}
			r.spool.Note("files that no object refers to are imported as private assets in /parse-files")
		}
	}
	return nil
}
