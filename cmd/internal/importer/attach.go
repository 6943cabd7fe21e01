package importer

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"path"

	"github.com/trellisdb/trellis/internal/imageinfo"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// attachment is a file that the import uploads and attaches to an entity.
type attachment struct {
	at         Location
	collection string
	id         entity.ID
	file       File
	metadata   []byte
	name       string // original file name, which is used if metadata is nil
}

// chunkBytes is the maximum number of bytes of file content in one import line.
const chunkBytes = 512 << 10

// Attach records that the import must upload file and attach it to the entity with the given
// collection and ID. The metadata argument is a JSON object that describes the file. If metadata is
// nil, the content type is inferred from the file's name or contents.
func (s *Spool) Attach(at Location, collection string, id entity.ID, file File, metadata []byte) {
	s.attached = append(s.attached, attachment{at, collection, id, file, metadata, ""})
}

// PublicAsset is the property that makes an asset readable by users if it is true.
const PublicAsset = "public"

// Asset describes a file that belongs to a record of the source system.
type Asset struct {
	ID          entity.ID
	Path        string // unique path, which ends with the file name
	FileName    string // name under which the file was uploaded; the default is the end of Path
	File        File
	ContentType string // inferred from the file's name or contents if empty
	Public      bool   // whether every caller could download the file from the source system
}

// AddAsset adds an entity with the file's contents to the assets collection. It connects the owner
// to the asset with the given verb, unless the verb is empty.
func (s *Spool) AddAsset(at Location, a Asset, owner *transfer.Entity, verb string) (err error) {
	const assets = "assets"
	if _, restricted := s.restrictions[assets]; !restricted {
		s.Restrict(assets, Access{
			Read: Compare(PublicAsset, "=", "true"), Reasons: []string{"users can read only unprotected files of publicly readable records"},
		})
	}
	e := &transfer.Entity{Collection: assets, ID: a.ID, Created: owner.Created, Modified: owner.Created}
	if e.JSON, err = json.Marshal(map[string]any{"path": a.Path, "owner": owner.ID.String(), "name": path.Base(a.Path), PublicAsset: a.Public}); err != nil {
		return err
	}
	var metadata []byte
	name := cmp.Or(a.FileName, path.Base(a.Path))
	if _, _, invalid := mime.ParseMediaType(a.ContentType); invalid == nil {
		if metadata, err = json.Marshal(map[string]string{"content-type": a.ContentType, "filename": name}); err != nil {
			return err
		}
	}
	s.attached = append(s.attached, attachment{at, assets, a.ID, a.File, metadata, name})
	line := &transfer.Line{Kind: transfer.KindEntity, Entity: e}
	if verb != "" {
		line.Edges = []transfer.Edge{{
			Source: transfer.EdgeEnd{Collection: owner.Collection, ID: owner.ID}, Target: transfer.EdgeEnd{Collection: assets, ID: a.ID}, Verb: verb,
		}}
	}
	return s.Add(at, line)
}

// StoreChunk writes a part of a file to disk. The result is valid until the spool is closed.
func (s *Spool) StoreChunk(data []byte) (*io.SectionReader, error) {
	if _, _, err := s.chunks.add(Location{}, data); err != nil {
		return nil, err
	}
	return io.NewSectionReader(s.chunks.file, s.chunks.size-int64(len(data)), int64(len(data))), s.chunks.writer.Flush()
}

// putChunks calls put with one import line for each chunk of the file. It reads the file twice,
// because the blob ID is derived from the file's hash. Deriving the ID from the hash lets a
// repeated import recognize a file that is already stored.
func (a *attachment) putChunks(put LineFunc) error {
	sum, size, head, err := a.inspect()
	if err != nil {
		return err
	}
	d := transfer.Data{Collection: a.collection, ID: a.id, Blob: entity.HashID([]byte("imported"), a.id[:], sum), Size: size, Chunk: chunkBytes, Metadata: a.metadata}
	if d.Metadata == nil {
		contentType := cmp.Or(mime.TypeByExtension(path.Ext(a.file.Name)), http.DetectContentType(head))
		metadata := map[string]string{"content-type": contentType}
		if a.name != "" {
			metadata["filename"] = a.name
		}
		if d.Metadata, err = json.Marshal(metadata); err != nil {
			return err
		}
	}
	d.Metadata, err = withDimensions(d.Metadata, imageinfo.Measure(bytes.NewReader(head)))
	if err != nil {
		return err
	}
	r, err := a.file.OpenRaw()
	if err != nil {
		return err
	}
	defer r.Close()
	buffer := make([]byte, chunkBytes)
	for {
		d.Bytes = buffer[:min(chunkBytes, size-d.Offset)]
		if _, err := io.ReadFull(r, d.Bytes); err != nil {
			return errors.Join(errors.New("file changed during import"), err)
		}
		if err := put(a.at, transfer.MarshalLine(&transfer.Line{Kind: transfer.KindData, Data: &d})); err != nil {
			return err
		}
		if d.Last() {
			return nil
		}
		d.Offset += chunkBytes
	}
}

// withDimensions returns file metadata with the given width and height, or without any if the size
// is unknown. The source system's values are not kept, because its clients could set them.
func withDimensions(metadata []byte, size imageinfo.Size) ([]byte, error) {
	var compact bytes.Buffer
	if err := json.Compact(&compact, metadata); err != nil {
		return nil, err
	}
	patch := []byte(`{"width":null,"height":null}`)
	if size.IsValid() {
		patch = fmt.Appendf(nil, `{"width":%d,"height":%d}`, size.Width, size.Height)
	}
	return new(jsontext.Merger).Merge(compact.Bytes(), patch, nil)
}

// inspect reads the whole file and returns its SHA-256 hash, its size and its first
// [imageinfo.HeadBytes] bytes.
func (a *attachment) inspect() (sum []byte, size uint64, head []byte, err error) {
	r, err := a.file.OpenRaw()
	if err != nil {
		return nil, 0, nil, err
	}
	defer r.Close()
	head, err = io.ReadAll(io.LimitReader(r, imageinfo.HeadBytes))
	if err != nil {
		return nil, 0, nil, err
	}
	h := sha256.New()
	n, err := io.Copy(h, io.MultiReader(bytes.NewReader(head), r))
	return h.Sum(nil), uint64(n), head, err // #nosec G115 -- not negative
}
