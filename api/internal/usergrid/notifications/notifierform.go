package notifications

import (
	"bytes"
	"errors"
	"io"
	"mime"
	"mime/multipart"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// Limits on a request that creates or updates a notifier.
const (
	maxNotifier      = 1 << 20 // maximum request body size, in bytes
	maxNotifierParts = 64      // maximum number of JSON properties or form parts
)

// notifierInput parses the body of a request that creates or updates a notifier.
func (c *call) notifierInput() (in NotifierInput, err error) {
	in.secrets = c.Type.Sealed
	if err := c.Req.LimitBody(2 * maxNotifier); err != nil {
		return in, err
	}
	kind, err := c.Req.Kind()
	if err != nil {
		return in, err
	}
	body, err := c.Req.Body()
	switch {
	case err != nil:
		return in, err
	case len(body) > maxNotifier:
		return in, fault.New(fault.EntityTooLarge, "notifier size exceeds %d bytes", maxNotifier)
	case kind == wire.MultipartBody:
		return formInput(c.Type.Sealed, c.Req.Header("Content-Type"), body)
	}
	text, err := c.Req.JSON()
	switch {
	case err != nil:
		return in, err
	case text == nil:
		text = []byte("{}")
	case jsontext.First(text) != '{':
		return in, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	for m := range jsontext.Members(text) {
		if err := in.add(m.Name(), document.AppendValue(nil, m.Value, "")); err != nil {
			return in, err
		}
	}
	return in, nil
}

// add adds a property to the input, replacing any earlier property with the same name.
func (in *NotifierInput) add(name string, value []byte) error {
	for _, secret := range in.secrets {
		if casefold.Equal(secret, name) {
			name = secret // Secret names are case-insensitive, so use the canonical spelling.
		}
	}
	for i := range in.Members {
		if casefold.Equal(in.Members[i].Name, name) {
			in.Members[i].Value = value
			return nil
		}
	}
	if len(in.Members) == maxNotifierParts {
		return fault.New(fault.IllegalArgument, "notifier must have at most %d properties", maxNotifierParts)
	}
	in.Members = append(in.Members, NotifierMember{Name: name, Value: value})
	return nil
}

// formInput parses a multipart form. Parts with a file name become files, and all other parts
// become string properties.
func formInput(secrets []string, contentType string, body []byte) (NotifierInput, error) {
	in := NotifierInput{Form: true, secrets: secrets}
	_, parameters, err := mime.ParseMediaType(contentType)
	if err != nil || parameters["boundary"] == "" {
		return in, fault.New(fault.BadRequest, "multipart boundary is missing or invalid")
	}
	reader := multipart.NewReader(bytes.NewReader(body), parameters["boundary"])
	for parts, size := 0, 0; ; parts++ {
		part, err := reader.NextPart()
		switch {
		// Only an unwrapped io.EOF marks the end of the form. A wrapped io.EOF means that the form
		// is truncated.
		case errors.Is(err, io.EOF) && errors.Unwrap(err) == nil:
			return in, nil
		case err != nil:
			return in, fault.Wrap(err, fault.BadRequest, "malformed multipart form")
		case parts == maxNotifierParts:
			return in, fault.New(fault.IllegalArgument, "notifier must have at most %d properties", maxNotifierParts)
		}
		if err := wire.CheckPartHeaders(part); err != nil {
			return in, err
		}
		content, err := io.ReadAll(part)
		if err != nil {
			return in, fault.Wrap(err, fault.BadRequest, "malformed multipart form")
		}
		name := part.FormName()
		switch {
		case name == "":
			continue
		case part.FileName() != "":
			in.Files = append(in.Files, NotifierFile{Part: name, Name: strings.ToValidUTF8(part.FileName(), "\ufffd"), Content: content})
			continue
		case !utf8.ValidString(name) || !utf8.Valid(content):
			return in, fault.New(fault.IllegalArgument, "form part %.100q is not valid UTF-8", name)
		}
		value := jsontext.AppendString(nil, strings.TrimSpace(string(content)))
		size += len(value)
		if size > maxNotifier {
			return in, fault.New(fault.EntityTooLarge, "notifier size exceeds %d bytes", maxNotifier)
		}
		if err := in.add(name, value); err != nil {
			return in, err
		}
	}
}
