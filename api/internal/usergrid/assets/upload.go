package assets

import (
	"bytes"
	"context"
	"crypto/md5" // #nosec G501 -- the checksum of Usergrid
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/imageinfo"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxFileText is the maximum size of a text file whose content is also stored as a property of its
// entity, in bytes. Every word of that property is indexed.
const maxFileText = 32 << 10

// fileText is the name of the entity property that contains the content of a small text file.
const fileText = "file"

// propertiesPart is the name of the part of a strict form that holds the properties as JSON.
const propertiesPart = "properties"

// receivedUpload is an upload whose request body has been read completely.
type receivedUpload struct {
	form     *Form
	file     *File // nil if the upload contains no file
	fileType ContentType
	name     string // sanitized file name; may be empty
	strict   bool   // true if the request has strict=true

	dimensions imageinfo.Size // zero unless the file is an image

	// blob is not zero if a resumable upload has stored the file. Only the start of the file can
	// then be read from the field file.
	blob entity.ID
	// isTrial specifies that the file has only a size and a name; see [Files.Try].
	isTrial bool
}

// Create implements entities.Blobs.
func (f *Files) Create(c *entities.Call) (*wire.Response, bool, error) {
	return f.handleUpload(c, wire.UploadForms, (*call).createWithFile)
}

// Attach implements entities.Blobs.
func (f *Files) Attach(c *entities.Call, t command.Target) (*wire.Response, bool, error) {
	expected := wire.UploadFormsAndRaw
	if c.DataOnly() {
		expected = wire.UploadAny
	}
	return f.handleUpload(c, expected, func(c *call, up *wire.Upload) (*wire.Response, error) { return c.attach(t, up) })
}

// handleUpload reports whether the request is an upload and, if so, passes it to the given handler.
func (f *Files) handleUpload(c *entities.Call, expected wire.UploadMode, handle func(*call, *wire.Upload) (*wire.Response, error)) (*wire.Response, bool, error) {
	up, err := c.Req.Upload(expected)
	if err != nil {
		return nil, true, err
	}
	if up == nil {
		return nil, false, nil
	}
	defer up.Close()
	if err := c.Req.RejectConditional(); err != nil {
		return nil, true, err
	}
	resp, err := handle(&call{c, f.store}, up)
	return resp, true, err
}

// receive reads an upload completely and spools its file. The caller must close the returned file.
func (c *call) receive(up *wire.Upload) (in receivedUpload, err error) {
	if err := c.store.CheckSpace(); err != nil {
		return receivedUpload{}, err
	}
	if in.strict, err = c.Req.Strict(); err != nil {
		return receivedUpload{}, err
	}
	ctx := c.Req.StreamContext()
	spool := c.store.Spool()
	take := func(src io.Reader) (err error) {
		in.file, err = spool.Receive(ctx, src)
		return err
	}
	switch {
	case up.Multipart:
		src := &formMeter{req: c.Req, src: up}
		in.form, err = ReadForm(src, up.Boundary, func(file io.Reader) error {
			src.inFile = true
			defer func() { src.inFile = false }()
			return take(file)
		})
		if err == nil && c.Req.IsCompressed() {
			err = readTrailer(up)
		}
	case up.Size > spool.FileBytes():
		in.file = TooLargeFile(up.Size)
	default:
		err = take(up)
	}
	c.Req.ResetDeadline()
	if err == nil {
		err = rejectChunk(c.Req, in.form)
	}
	if err == nil && in.file != nil && in.file.TooLarge {
		err = c.checkOversized(in.strict)
	}
	if err == nil && in.strict {
		err = c.checkStrict(&in)
	}
	if err == nil && in.form != nil {
		text := in.propertiesJSON()
		growth := len(text) // Escaping can multiply the size of the properties by six.
		for _, p := range in.form.Properties {
			growth -= len(p.Value)
		}
		err = c.Req.Reserve(formCopies*growth + wire.MembersCost(text))
	}
	if err != nil {
		return receivedUpload{}, errors.Join(err, in.file.Close())
	}
	c.Req.SetDigest(in.digest())
	declared, name := up.Type, fileNameIn(c.Req.Header("Content-Disposition"))
	if in.form != nil {
		declared, name = in.form.FileType, in.form.FileName
	}
	if in.file != nil && !in.file.TooLarge {
		in.describe(declared, name)
	}
	return in, nil
}

// maxEpilogueBytes is the maximum size of the text that follows a compressed form.
const maxEpilogueBytes = 64 << 10

// readTrailer reads the rest of a compressed form, because only its end has the checksum.
func readTrailer(up *wire.Upload) error {
	n, err := io.Copy(io.Discard, io.LimitReader(up, maxEpilogueBytes+1))
	if n > maxEpilogueBytes {
		return fault.New(fault.BadRequest, "compressed form must end within %d bytes of its last boundary", maxEpilogueBytes)
	}
	return err
}

// checkOversized rejects a file that is too large, unless Usergrid's behavior applies: in an open
// application, a request without strict=true succeeds and records the error in the entity.
func (c *call) checkOversized(strict bool) error {
	if strict {
		return c.store.Spool().TooLargeError()
	}
	return c.RejectIfOwner(c.store.Spool().TooLargeError())
}

// describe determines the metadata of the file from its first bytes, and from the type and name
// that the client has declared.
func (in *receivedUpload) describe(declared, name string) {
	in.dimensions = imageinfo.Measure(in.file)
	in.name = document.CleanFileName(name)
	in.fileType = TypeOf(in.file.Head, declared, in.name)
}

// checkStrict rejects a form that does not consist of a file and a JSON object.
func (c *call) checkStrict(in *receivedUpload) error {
	form := in.form
	if form == nil {
		return nil
	}
	hasOnlyPropertiesPart := len(form.Properties) == 1 && form.Properties[0].Name == propertiesPart
	if form.Parts != 2 || !form.HasFile || !hasOnlyPropertiesPart {
		return fault.New(fault.IllegalArgument, "with strict=true, a form must consist of the part %q and the plain text part %q", filePart, propertiesPart)
	}
	return CheckProperties(c.Req, in.propertiesJSON())
}

// CheckProperties returns a client error unless text can be the properties of a strict upload.
func CheckProperties(req *wire.Request, text []byte) error {
	if jsontext.First(text) != '{' {
		return fault.New(fault.IllegalArgument, "%q of an upload must be a JSON object", propertiesPart)
	}
	if err := req.Compute(len(text), func() error { return wire.CheckJSON(text) }); err != nil {
		return err
	}
	if _, found := jsontext.Find(text, fileText); found {
		return fault.New(fault.IllegalArgument, "property %q must not be set in an upload, because it is reserved for the text of a file", fileText)
	}
	return nil
}

// formMeter is a reader that reserves request memory for the properties of a form as they are read.
type formMeter struct {
	req    *wire.Request
	src    io.Reader
	inFile bool // true while reading the file part, which is written to disk and needs no memory
	read   int  // number of bytes read outside the file part
}

const (
	// freeFormBytes is the number of bytes of a form, excluding its file, that can be read without
	// reserving memory.
	freeFormBytes = 8 << 10
	// formCopies is the number of bytes of memory reserved per byte of a form property. It accounts
	// for the copies of the property that are made in a buffer, a string, a JSON object, an entity
	// and a command.
	formCopies = 8
)

// Read implements io.Reader.
func (m *formMeter) Read(p []byte) (int, error) {
	n, err := m.src.Read(p)
	if m.inFile {
		return n, err
	}
	m.read += n
	if m.read > freeFormBytes && m.read <= freeFormBytes+MaxFormProperties {
		m.req.ResetDeadline() // Time spent waiting for the client does not count.
		if err := m.req.Reserve(formCopies * n); err != nil {
			return 0, err
		}
	}
	return n, err
}

// digest returns a checksum of the upload. Stored idempotency records contain it, so it must not
// change.
func (in *receivedUpload) digest() []byte {
	h := sha256.New()
	part := func(s string) { _, _ = fmt.Fprintf(h, "%d %s", len(s), s) } // hash.Write never returns an error.
	if in.strict {
		part("strict")
	}
	if in.form != nil {
		for _, p := range in.form.Properties {
			part(p.Name)
			part(p.Value)
		}
	}
	if in.file != nil {
		part("file " + in.file.Checksum + " " + strconv.FormatInt(in.file.Size, 10))
	}
	return h.Sum(nil)
}

// propertiesJSON returns the properties of the form as a JSON object, which is empty for a raw
// upload.
func (in *receivedUpload) propertiesJSON() []byte {
	if in.form == nil {
		return []byte("{}")
	}
	if in.strict {
		return []byte(in.form.Properties[0].Value)
	}
	var b jsontext.Builder
	for _, p := range in.form.Properties {
		b.Name(p.Name).Text(p.Value)
	}
	return b.Finish()
}

// appendFileProperties adds the file's metadata to a JSON object. For a small text file that was
// uploaded in a form without strict=true, it also adds the content.
func (in *receivedUpload) appendFileProperties(object []byte, now int64, create bool) ([]byte, error) {
	if in.file == nil || in.file.TooLarge {
		return object, nil
	}
	b := jsontext.Extend(object)
	b.Name(command.FileMetadata).StartObject()
	if !in.isTrial {
		b.Name("content-type").Text(in.fileType.MediaType)
	}
	if in.fileType.Charset != "" {
		b.Name("charset").Text(in.fileType.Charset)
	}
	b.Name("content-length").Int(in.file.Size)
	b.Name("last-modified").Int(now)
	if !in.isTrial {
		b.Name("etag").Text(`"` + in.file.Checksum + `"`)
		b.Name("checksum").Text(in.file.Checksum)
	}
	if in.name != "" {
		b.Name("filename").Text(in.name)
	}
	if in.dimensions.IsValid() {
		b.Name("width").Int(in.dimensions.Width)
		b.Name("height").Int(in.dimensions.Height)
	}
	b.EndObject()
	if in.form == nil {
		return b.Finish(), nil
	}
	isSmallText := in.form.FileIsText && in.file.Size > 0 && in.file.Size <= maxFileText
	if isSmallText && !in.strict {
		text := make([]byte, in.file.Size)
		if _, err := in.file.ReadAt(text, 0); err != nil && !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("read spooled file: %w", err)
		}
		if utf8.Valid(text) {
			// Remove a form part such as "FILE", because property names must be unique in any case.
			others, err := new(jsontext.Merger).Merge(b.Finish(), []byte(`{"`+fileText+`":null}`), nil)
			if err != nil {
				return nil, err
			}
			b = jsontext.Extend(others)
			b.Name(fileText).Text(string(text))
			return b.Finish(), nil
		}
	}
	if !create {
		b.Name(fileText).Null()
	}
	return b.Finish(), nil
}

// attach handles the upload of a file to a single entity. If the entity does not exist, attach
// creates it only for a PUT request with a multipart form. A strict form without properties creates
// no entity that it addresses by UUID.
func (c *call) attach(t command.Target, up *wire.Upload) (*wire.Response, error) {
	creates := up.Multipart && c.Req.Method() == "PUT" && !c.DataOnly()
	var missing error
	if !creates {
		// Look up the entity first, so that a client does not upload a large file for an entity
		// that does not exist. However, only the body identifies the retry of an earlier success.
		_, found, err := c.Lookup(&t)
		missing = errors.Join(err, c.missingUnless(found))
		if missing != nil && c.Req.Header("Idempotency-Key") == "" {
			return nil, missing
		}
	}
	in, err := c.receive(up)
	if err != nil {
		return nil, err
	}
	defer func() { _ = in.file.Close() }() // The temporary file is discarded even if Close fails.
	if missing != nil {
		return nil, missing
	}
	if c.DataOnly() && in.file == nil {
		return nil, fault.New(fault.IllegalArgument, "File Not Found")
	}
	if err := c.authorizePost(t, &in); err != nil {
		return nil, err
	}
	out, err := c.updateEntity(t, &in, creates)
	if err != nil {
		return nil, err
	}
	if in.form == nil {
		return wire.Raw(200, "", nil), nil
	}
	return c.Respond(out.Entities)
}

// updateEntity writes an upload to the entity t. If creates is true, it may create that entity.
func (c *call) updateEntity(t command.Target, in *receivedUpload, creates bool) (command.Outcome, error) {
	text := in.propertiesJSON()
	change, err := c.MergeCommand(t, text)
	if err != nil {
		return command.Outcome{}, err
	}
	// A file alone must not restore a deleted entity without its properties.
	isFileOnly := in.strict && !hasMembers(text)
	if isFileOnly && !t.ID.IsZero() {
		creates = false
	}
	var invalid error
	if creates {
		change.Create, invalid = c.Upsert(t, text)
	}
	out, err := c.storeAndAttach(in, change)
	if invalid != nil && fault.Is(err, fault.ServiceResourceNotFound) {
		return out, invalid
	}
	return out, err
}

// hasMembers reports whether a JSON object has any member.
func hasMembers(object []byte) bool {
	for range jsontext.Members(object) {
		return true
	}
	return false
}

// authorizePost checks an upload to an existing entity if its method is POST. A POST with a JSON
// body cannot update an entity. Usergrid clients upload with POST, so the post permission is
// sufficient to add the first file, but for no other change. The check must follow the receipt of
// the body, because the client can delay the body until another client has added a file.
func (c *call) authorizePost(t command.Target, in *receivedUpload) error {
	if c.Req.Method() != "POST" || c.Req.Access.Everything() {
		return nil
	}
	e, found, err := c.Lookup(&t)
	if err != nil || !found {
		return errors.Join(err, c.missingUnless(found))
	}
	updates := !e.Blob.IsZero() || (in.form != nil && len(in.form.Properties) > 0)
	if updates && !c.Reader().May(auth.Put, c.Type, &e) {
		return c.Req.Access.DenialError()
	}
	return nil
}

// Detach implements entities.Blobs. It also removes the property that contains the content of a
// text file uploaded in a form.
func (f *Files) Detach(c *entities.Call, t command.Target) (*wire.Response, error) {
	e, found, err := c.Lookup(&t)
	if err != nil || !found {
		return nil, errors.Join(err, (&call{c, f.store}).missingUnless(found))
	}
	fileMetadata, _ := jsontext.Find(e.JSON, command.FileMetadata)
	patch := `{"` + command.FileMetadata + `":null}`
	// #nosec G401 -- MD5 is the checksum format of the file metadata
	if text, ok := jsontext.FindText(e.JSON, fileText); ok && bytes.Contains(fileMetadata.Value, fmt.Appendf(nil, "%x", md5.Sum([]byte(text)))) {
		patch = `{"` + command.FileMetadata + `":null,"` + fileText + `":null}`
	}
	out, err := c.Propose(command.DetachBlob{Blob: e.Blob, Change: command.UpdateEntity{
		Rules: c.Type.Rules(), Target: command.Target{ID: e.ID}, Patch: []byte(patch),
	}})
	if err != nil {
		return nil, err
	}
	return c.Respond(out.Entities)
}

func (c *call) missingUnless(found bool) error {
	if found {
		return nil
	}
	return c.MissingError()
}

// createWithFile creates an entity from a multipart form that was sent to a collection.
func (c *call) createWithFile(up *wire.Upload) (*wire.Response, error) {
	in, err := c.receive(up)
	if err != nil {
		return nil, err
	}
	defer func() { _ = in.file.Close() }() // The temporary file is discarded even if Close fails.
	if in.file == nil {
		return c.CreateOne(in.propertiesJSON())
	}
	out, err := c.createEntity(&in)
	if err != nil {
		return nil, err
	}
	return c.Respond(out.Entities)
}

// createEntity writes an upload to a new entity.
func (c *call) createEntity(in *receivedUpload) (command.Outcome, error) {
	id, created := entities.NewID()
	doc, err := c.Normalize(in.propertiesJSON(), document.ForCreate, created)
	if err != nil {
		return command.Outcome{}, err
	}
	item, err := c.NewEntity(doc, id)
	if err != nil {
		return command.Outcome{}, err
	}
	return c.storeAndAttach(in, command.UpdateEntity{Rules: c.Type.Rules(), Create: &item})
}

// storeAndAttach stores the upload's file, if there is one. It then atomically updates or creates
// the entity, attaches the file, and runs any commands that accompany the creation.
func (c *call) storeAndAttach(in *receivedUpload, change command.UpdateEntity) (command.Outcome, error) {
	op := command.AttachBlob{Change: change}
	switch {
	case in.file == nil:
		all, err := c.WithCreation(c.Type, change.Create, change)
		if err != nil {
			return command.Outcome{}, err
		}
		return c.Propose(all)
	case in.file.TooLarge:
		var b jsontext.Builder
		b.Name("error").Text(fmt.Sprintf("Asset size %d is larger than max size of %d", in.file.Size, c.store.Spool().FileBytes()))
		op.Rejected = b.Finish()
		c.Echo(command.FileMetadata, op.Rejected)
	default:
		var err error
		op, err = c.storeFile(in)
		if err != nil {
			return command.Outcome{}, err
		}
		c.Req.ResetDeadline()
		op.Change, err = c.withFileProperties(in, change)
		if err != nil {
			return command.Outcome{}, err // The cleanup task deletes the blob.
		}
	}
	all, err := c.WithCreation(c.Type, op.Change.Create, op)
	// Storing the chunks can take long enough for another client to add a file.
	if err == nil && change.Create == nil && !op.Blob.IsZero() {
		err = c.authorizePost(change.Target, in)
	}
	var out command.Outcome
	if err == nil {
		out, err = c.Propose(all)
	}
	switch {
	case op.Blob.IsZero():
	case !in.blob.IsZero(): // The client can repeat the finish of a resumable upload.
	case err != nil:
		c.store.DropIfFailed(c.Req.Context(), c.Req.App.Number, &op, err)
	case len(out.Entities) > 0 && out.Entities[0].Blob != op.Blob:
		// If the returned entity does not refer to the blob that was just stored, this request is a
		// retry that received the result of its first attempt. The new blob is then unused and must
		// be deleted.
		c.store.Drop(context.WithoutCancel(c.Req.Context()), c.Req.App.Number, &op)
	}
	return out, err
}

// withFileProperties adds the properties that describe a stored file to a change. The file's time
// is the current one, because another file may have been attached since the request started.
func (c *call) withFileProperties(in *receivedUpload, change command.UpdateEntity) (_ command.UpdateEntity, err error) {
	now := time.Now().UnixMilli()
	if change.Patch != nil {
		change.Patch, err = in.appendFileProperties(change.Patch, now, false)
		if err != nil {
			return change, err
		}
	}
	if metadata, ok := jsontext.Find(change.Patch, command.FileMetadata); ok {
		c.Echo(command.FileMetadata, metadata.Value)
	}
	if change.Create != nil {
		change.Create = new(*change.Create)
		change.Create.JSON, err = in.appendFileProperties(change.Create.JSON, now, true)
	}
	return change, err
}

// storeFile is like [Store.Put], but stores nothing for a resumable upload or its trial.
func (c *call) storeFile(in *receivedUpload) (command.AttachBlob, error) {
	if !in.blob.IsZero() || in.isTrial {
		return command.AttachBlob{Blob: in.blob, Trial: in.isTrial}, nil
	}
	user := entities.CallerOf(c.Req).User
	return c.store.Put(c.Req.StreamContext(), c.Req.Budget(), c.Req.App.Number, c.Req.App.ID.String(), user, in.file)
}
