package parse

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"unicode/utf8"

	"go.mongodb.org/mongo-driver/v2/bson"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// object is a decoded Parse object. Numbers are stored as json.Number to preserve their precision.
type object = map[string]any

// stringEscape matches an escaped backslash or surrogate. The group is set for an unpaired one.
var stringEscape = regexp.MustCompile(`(?i)\\\\|\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f]..)`)

// decode decodes a JSON object. It rejects strings that encoding/json would silently repair.
func decode(raw []byte) (object, error) {
	valid := utf8.Valid(raw)
	if bytes.Contains(raw, []byte(`\u`)) {
		for _, m := range stringEscape.FindAllSubmatch(raw, -1) {
			valid = valid && m[1] == nil
		}
	}
	if !valid {
		return nil, errors.New("object contains a string that is not valid Unicode")
	}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	var o object
	if err := d.Decode(&o); err != nil || o == nil {
		return nil, errors.New("not a JSON object")
	}
	return o, nil
}

// readJSON calls fn for each object in a sequence of objects, arrays of objects and API responses
// of the form {"results": [...]}. It returns the largest count that a response reports, or an error
// if the input is malformed or truncated.
func readJSON(in io.Reader, fn func(raw []byte) error) (count int, err error) {
	// Shells on Windows write a byte order mark, and may write UTF-16.
	j := &jsonReader{Decoder: json.NewDecoder(transform.NewReader(in, unicode.BOMOverride(transform.Nop))), visit: fn}
	for {
		token, err := j.Token()
		switch {
		case errors.Is(err, io.EOF):
			return j.count, nil
		case err != nil:
		case token == json.Delim('['):
			err = j.array()
		case token == json.Delim('{'):
			err = j.object()
		default:
			err = errors.New("expected an object or an array")
		}
		if j.failed != nil {
			return 0, j.failed
		}
		if err != nil {
			return 0, fmt.Errorf("file is malformed or truncated near byte %d: %w", j.InputOffset(), err)
		}
	}
}

type jsonReader struct {
	*json.Decoder
	visit  func(raw []byte) error
	failed error // error that visit returned
	count  int
}

func (j *jsonReader) emit(raw []byte) error {
	j.failed = j.visit(raw)
	return j.failed
}

// array reads the rest of an array of objects.
func (j *jsonReader) array() error {
	for j.More() {
		var raw json.RawMessage
		if err := j.Decode(&raw); err != nil {
			return err
		}
		if err := j.emit(raw); err != nil {
			return err
		}
	}
	_, err := j.Token()
	return err
}

var errResultsNotArray = errors.New("results must be an array")

// object reads the rest of a top-level object, which is either a Parse object or an API response.
// It streams the results of a response, because they may not fit in memory.
func (j *jsonReader) object() error {
	members := map[string]json.RawMessage{}
	isResponse := false
	for j.More() {
		token, err := j.Token()
		if err != nil {
			return err
		}
		key, _ := token.(string)
		if key != "results" || members["objectId"] != nil || members["_id"] != nil {
			var value json.RawMessage
			if err := j.Decode(&value); err != nil {
				return err
			}
			members[key] = value
			continue
		}
		token, err = j.Token()
		if err != nil {
			return errors.Join(errResultsNotArray, err)
		}
		if token != json.Delim('[') {
			return errResultsNotArray
		}
		if err := j.array(); err != nil {
			return err
		}
		isResponse = true
	}
	if _, err := j.Token(); err != nil {
		return err
	}
	if !isResponse {
		raw, err := json.Marshal(members)
		if err != nil {
			return err
		}
		return j.emit(raw)
	}
	for key, value := range members {
		var count int
		if key != "count" || json.Unmarshal(value, &count) != nil {
			return fmt.Errorf("unexpected member %.60q next to results", key)
		}
		j.count = max(j.count, count)
	}
	return nil
}

// maxDocument is the size limit of a MongoDB document, including the margin for internal fields.
const maxDocument = 16<<20 + 16<<10

// readBSON calls fn with the Extended JSON form of each document in a file written by mongodump.
func readBSON(in io.Reader, fn func(raw []byte) error) error {
	r := bufio.NewReader(in)
	for n := 1; ; n++ {
		head, err := r.Peek(4)
		if len(head) == 0 && errors.Is(err, io.EOF) {
			return nil
		}
		var raw []byte
		if err == nil {
			raw, err = readDocument(r, int64(binary.LittleEndian.Uint32(head)))
		}
		if err != nil {
			return fmt.Errorf("file is malformed or truncated in document %d: %w", n, err)
		}
		if err := fn(raw); err != nil {
			return err
		}
	}
}

func readDocument(r io.Reader, size int64) ([]byte, error) {
	if size < 5 || size > maxDocument {
		return nil, fmt.Errorf("invalid size %d", size)
	}
	document, err := io.ReadAll(io.LimitReader(r, size))
	if err == nil {
		err = bson.Raw(document).Validate()
	}
	if err != nil {
		return nil, err
	}
	return bson.MarshalExtJSON(bson.Raw(document), false, false)
}
