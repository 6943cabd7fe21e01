package sandbox

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
)

const (
	maxCodecBytes  = 8 << 20 // output of compression or decompression
	codecOverhead  = 2 << 20 // tables of a compressor, or the bookkeeping for the parts of a form
	maxFormParts   = 10_000
	maxPartHeader  = 4 << 10
	codecStepBytes = 16 << 10 // input between two checks of the run's limits
)

// meteredInput decodes base64 from the guest, and enforces the run's limits before each read.
type meteredInput struct {
	run *Run
	src io.Reader
}

func (r *Run) newInput(encoded string) *bufio.Reader {
	return bufio.NewReader(meteredInput{r, base64.NewDecoder(base64.StdEncoding, strings.NewReader(encoded))})
}

func (m meteredInput) Read(p []byte) (int, error) {
	abortOn(m.run.Check())
	return m.src.Read(p[:min(len(p), codecStepBytes)])
}

// meteredOutput is a buffer that enforces the run's limits before it grows.
type meteredOutput struct {
	run  *Run
	data []byte
}

func (m *meteredOutput) Write(p []byte) (int, error) {
	if len(m.data)+len(p) > maxCodecBytes {
		return 0, fmt.Errorf("the output must be at most %d MiB", maxCodecBytes>>20)
	}
	abortOn(m.run.Check())
	m.data = append(m.data, p...)
	return len(p), nil
}

// convert applies [compress] or [decompress] to bytes from the guest.
func (r *Run) convert(codec func(string, io.Writer, *bufio.Reader) error, format, payload string) (string, error) {
	out := &meteredOutput{run: r}
	if err := codec(format, out, r.newInput(payload)); err != nil {
		return "", ThrowError(fmt.Sprintf("cannot convert the %s data: %v", format, err))
	}
	return base64.StdEncoding.EncodeToString(out.data), nil
}

func compress(format string, dst io.Writer, src *bufio.Reader) error {
	var w io.WriteCloser
	switch format {
	case "gzip":
		w = gzip.NewWriter(dst)
	case "deflate":
		w = zlib.NewWriter(dst)
	default:
		w, _ = flate.NewWriter(dst, flate.DefaultCompression) // The level is valid.
	}
	_, err := io.Copy(w, src)
	closeErr := w.Close()
	return cmp.Or(err, closeErr)
}

func decompress(format string, dst io.Writer, src *bufio.Reader) (err error) {
	var plain io.Reader
	switch format {
	case "gzip":
		plain, err = gzip.NewReader(src)
	case "deflate":
		plain, err = zlib.NewReader(src)
	default:
		plain = flate.NewReader(src)
	}
	if err != nil {
		return err
	}
	if _, err := io.Copy(dst, plain); err != nil {
		return err
	}
	if _, err := src.ReadByte(); err == nil {
		return errors.New("unexpected bytes after the end of the compressed data")
	}
	return nil
}

// formPart is a field of a form, or a file if Filename is not nil.
type formPart struct {
	Name     string  `json:"name"`
	Filename *string `json:"filename"`
	Type     string  `json:"type"`
	Body     []byte  `json:"body"`
}

// parseMultipart returns the parts of a form as JSON. The payload has two lines: the content type
// and the body.
func (r *Run) parseMultipart(payload string) (string, error) {
	contentType, body, _ := strings.Cut(payload, "\n")
	media, params, err := mime.ParseMediaType(contentType[:min(len(contentType), maxPartHeader)])
	if err != nil || media != "multipart/form-data" || params["boundary"] == "" {
		return "", ThrowError("the Content-Type of a form must be application/x-www-form-urlencoded, or multipart/form-data with a boundary")
	}
	// The reader takes the end of the input in a header for the end of the form. The extra line makes
	// such a header malformed.
	reader := multipart.NewReader(io.MultiReader(r.newInput(body), strings.NewReader("\r\n\x00\r\n")), params["boundary"])
	parts, headerBytes := []formPart{}, 0
	for {
		part, err := readPart(reader)
		if err == io.EOF { //nolint:errorlint // A wrapped EOF means that the form is truncated.
			text, err := json.Marshal(parts)
			return string(text), err
		}
		if err != nil {
			return "", ThrowError(fmt.Sprintf("invalid multipart body: %.200s", err.Error()))
		}
		headerBytes += len(part.Name) + len(part.Type) + len(*cmp.Or(part.Filename, new(string)))
		parts = append(parts, part)
		if len(parts) > maxFormParts || headerBytes > 50*maxFormParts {
			return "", ThrowError(fmt.Sprintf("a form must have at most %d parts and %d bytes of names and types", maxFormParts, 50*maxFormParts))
		}
	}
}

func readPart(reader *multipart.Reader) (formPart, error) {
	raw, err := reader.NextRawPart()
	if err != nil {
		return formPart{}, err
	}
	disposition := raw.Header.Get("Content-Disposition")
	if len(disposition) > maxPartHeader {
		return formPart{}, fmt.Errorf("a Content-Disposition must be at most %d bytes long", maxPartHeader)
	}
	kind, params, err := mime.ParseMediaType(disposition)
	name, hasName := params["name"]
	if err != nil || kind != "form-data" || !hasName {
		return formPart{}, errors.New("each part must have a Content-Disposition of form-data with a name")
	}
	part := formPart{Name: name, Type: cmp.Or(raw.Header.Get("Content-Type"), "text/plain")}
	if filename, ok := params["filename"]; ok {
		part.Filename = &filename
	}
	body, err := io.ReadAll(raw)
	part.Body = bytes.Clone(body) // Drop the spare capacity, which dominates in small fields.
	return part, err
}

// encodingName returns the canonical name for a label of the Encoding Standard.
func encodingName(label string) (string, error) {
	label = truncate(label, maxNameBytes)
	if encoding, err := htmlindex.Get(label); err == nil {
		if name, err := htmlindex.Name(encoding); err == nil && name != "replacement" {
			return name, nil
		}
	}
	return "", ThrowError(fmt.Sprintf("unknown encoding %q: use a label of the Encoding Standard, such as utf-8", label))
}

// transcode decodes an encoding other than UTF-8. The parameter is its name, optionally followed by
// ",fatal" and ",stream". The result is the number of decoded bytes, a comma and the text.
func (r *Run) transcode(parameter, payload string) (string, error) {
	name, flags, _ := strings.Cut(parameter, ",")
	encoding, unknown := htmlindex.Get(name)
	src, err := io.ReadAll(r.newInput(payload))
	if err != nil || unknown != nil {
		return "", fmt.Errorf("%w: malformed decoding request", ErrMisuse)
	}
	size := 3*len(src) + utf8.UTFMax
	text := make([]byte, 0, size)
	read := len(src)
	if table, ok := encoding.(*charmap.Charmap); ok {
		for _, b := range src {
			c := table.DecodeByte(b)
			if c == utf8.RuneError && b < 0xa0 { // The library omits the C1 control characters.
				c = rune(b)
			}
			text = utf8.AppendRune(text, c)
		}
	} else {
		// The only possible error is an incomplete sequence, which the guest passes again.
		var written int
		written, read, _ = encoding.NewDecoder().Transform(text[:size], src, !strings.Contains(flags, "stream"))
		text = text[:written]
	}
	// The decoders replace invalid input with U+FFFD, which valid input may also contain.
	if strings.Contains(flags, "fatal") && bytes.Contains(text, []byte("\uFFFD")) {
		if original, err := encoding.NewEncoder().Bytes(text); err != nil || !bytes.Equal(original, src[:read]) {
			return "", ThrowError("The encoded data was not valid for encoding " + name)
		}
	}
	return strconv.Itoa(read) + "," + string(text), nil
}
