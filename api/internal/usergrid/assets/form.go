package assets

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// Limits on multipart forms.
const (
	maxParts           = 1000
	maxPartHeaderBytes = 16 << 10 // maximum size of the boundary and headers that precede a part's content
	maxPropertyName    = 1 << 10
	// MaxFormProperties is the maximum total size of a form's properties, in bytes.
	MaxFormProperties = 1 << 20
)

// filePart is the name of the form part that contains the file.
const filePart = "file"

// Form is a parsed multipart form, excluding the content of its file.
type Form struct {
	Properties []FormProperty // properties in form order; if a name is repeated, the last value wins
	Parts      int            // number of parts, including the file and any discarded parts
	HasFile    bool
	FileName   string // file name supplied by the client
	FileType   string // Content-Type header of the file, which may be invalid
	FileIsText bool   // true if the file is declared as plain text, or has neither a declared type nor a file name
}

// FormProperty is a form part other than the file. Name and Value are valid UTF-8.
type FormProperty struct{ Name, Value string }

// ReadForm reads a multipart form to the end. It passes the content of the part named "file" to the
// consume callback, which must read all of it. Other plain text parts become properties, and any
// remaining parts are discarded.
//
// ReadForm returns a BadRequest, IllegalArgument or EntityTooLarge error if the form is malformed
// or exceeds a limit. Errors from src and from the callback are propagated.
func ReadForm(src io.Reader, boundary string, consume func(content io.Reader) error) (*Form, error) {
	if boundary == "" || len(boundary) > 70 {
		return nil, fault.New(fault.BadRequest, "multipart boundary is missing or invalid")
	}
	headerLimiter := &headerLimiter{src: src}
	reader := multipart.NewReader(headerLimiter, boundary)
	form := &Form{}
	remaining := MaxFormProperties
	for ; ; form.Parts++ {
		headerLimiter.setLimit(maxPartHeaderBytes)
		part, err := reader.NextPart()
		headerLimiter.removeLimit()
		switch {
		// Only an unwrapped io.EOF marks the end of the form; a wrapped one means that it is
		// truncated.
		case errors.Is(err, io.EOF) && errors.Unwrap(err) == nil:
			return form, nil
		case err != nil:
			return nil, headerLimiter.classifyError(err)
		case form.Parts == maxParts:
			return nil, fault.New(fault.IllegalArgument, "form must have at most %d parts", maxParts)
		}
		if err := form.read(part, &remaining, consume); err != nil {
			return nil, headerLimiter.classifyError(err)
		}
		// Discard the rest of the current part here. If this were left to NextPart, the discarded
		// bytes would count toward the size limit for the next part's headers.
		if _, err := io.Copy(io.Discard, part); err != nil {
			return nil, headerLimiter.classifyError(err)
		}
	}
}

// read processes one part of a multipart form. If the part is stored as a property, read subtracts
// its size from *remaining.
func (f *Form) read(part *multipart.Part, remaining *int, consume func(io.Reader) error) error {
	if err := wire.CheckPartHeaders(part); err != nil {
		return err
	}
	name := part.FormName()
	declared := part.Header.Get("Content-Type")
	text := isPlainText(declared) || (declared == "" && part.FileName() == "")
	switch {
	case name == filePart && !f.HasFile:
		f.HasFile = true
		f.FileName = part.FileName()
		f.FileType = declared
		f.FileIsText = text
		return wrapConsumeError(consume(part))
	case name == "" || name == filePart || !text:
		return nil
	case len(name) > maxPropertyName:
		return fault.New(fault.IllegalArgument, "form property name must be at most %d bytes long (got %d)", maxPropertyName, len(name))
	}
	var value bytes.Buffer
	n, err := io.Copy(&value, io.LimitReader(part, int64(*remaining)+1))
	if err != nil {
		return err
	}
	*remaining -= int(n) + len(name)
	if *remaining < 0 {
		return fault.New(fault.EntityTooLarge, "total size of form properties exceeds %d bytes", MaxFormProperties)
	}
	if !utf8.ValidString(name) || !utf8.Valid(value.Bytes()) {
		return fault.New(fault.IllegalArgument, "form property %q is not valid UTF-8", strings.ToValidUTF8(name, "\ufffd"))
	}
	f.Properties = append(f.Properties, FormProperty{name, value.String()})
	return nil
}

func isPlainText(contentType string) bool {
	mediaType, _, err := mime.ParseMediaType(contentType)
	return err == nil && mediaType == "text/plain"
}

// errConsumeFile wraps errors from the callback that [ReadForm] calls for the file part, to
// distinguish them from errors in reading the form.
var errConsumeFile = errors.New("cannot process uploaded file")

func wrapConsumeError(err error) error {
	var a sourceError
	if err == nil || errors.As(err, &a) {
		return err
	}
	return fmt.Errorf("%w: %w", errConsumeFile, err)
}

// headerLimiter is a reader that limits the size of a part's header. The standard library would
// otherwise accept up to 10 MB.
type headerLimiter struct {
	src    io.Reader
	budget int // bytes that may still be read; negative means unlimited
	err    error
}

var errPartHeaderTooLong = errors.New("header of form part is too long")

func (g *headerLimiter) setLimit(n int) { g.budget = n }
func (g *headerLimiter) removeLimit()   { g.budget = -1 }

// Read implements io.Reader.
func (g *headerLimiter) Read(p []byte) (int, error) {
	if g.budget == 0 {
		return 0, errPartHeaderTooLong
	}
	if g.budget > 0 && len(p) > g.budget {
		p = p[:g.budget]
	}
	n, err := g.src.Read(p)
	if g.budget > 0 {
		g.budget -= n
	}
	if err != nil && !errors.Is(err, io.EOF) {
		g.err = err
	}
	return n, err
}

// classifyError converts a failure to read the form into the error to report. Errors from the
// source and from the file callback are preserved, and a parse error becomes a BadRequest error.
func (g *headerLimiter) classifyError(err error) error {
	var f *fault.Error
	if g.err != nil {
		return g.err
	}
	if errors.As(err, &f) || errors.Is(err, errConsumeFile) {
		return err
	}
	return fault.Wrap(err, fault.BadRequest, "malformed multipart form")
}
