package batches

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// references maps the IDs of earlier operations to the UUIDs of the entities that they create.
type references map[string]entity.ID

// lookup returns the UUID for a reference such as "{o}".
func (r references) lookup(text string) (id entity.ID, ok bool) {
	if len(text) < 3 || text[0] != '{' || text[len(text)-1] != '}' {
		return id, false
	}
	id, ok = r[text[1:len(text)-1]]
	return id, ok
}

// resolvePath replaces each path segment of the form {id} with the UUID of the entity that the
// operation with that ID creates. It returns an IllegalArgument error if no earlier operation in
// the batch has the ID.
func (r references) resolvePath(segments []string) error {
	for i, segment := range segments {
		if segment[0] != '{' {
			continue
		}
		id, ok := r.lookup(segment)
		if !ok {
			return fault.New(fault.IllegalArgument, "reference %.100s does not match the id of an earlier operation", segment)
		}
		segments[i] = id.String()
	}
	return nil
}

// resolveBody returns the JSON in text with each reference string replaced by its UUID. Object keys
// and all other strings are left unchanged. The input must be valid JSON. grow is called with the
// number of bytes that each replacement adds, and its error is returned.
func (r references) resolveBody(text []byte, grow func(n int) error) ([]byte, error) {
	if len(r) == 0 || (!bytes.Contains(text, []byte(`"{`)) && !bytes.Contains(text, []byte(`"\u007`))) {
		return text, nil
	}
	var written []byte
	from := 0
	for i := 0; i < len(text); i++ {
		if text[i] != '"' {
			continue
		}
		end := i + jsontext.StringEnd(text[i:])
		if id, ok := r.lookup(jsontext.Unquote(text[i:end])); ok && jsontext.First(text[end:]) != ':' {
			if err := grow(quotedIDBytes - (end - i)); err != nil {
				return nil, err
			}
			written = append(append(written, text[from:i]...), '"')
			written = append(id.AppendText(written), '"')
			from = end
		}
		i = end - 1
	}
	if written == nil {
		return text, nil
	}
	return append(written, text[from:]...), nil
}

const (
	quotedIDBytes = 38
	maxGrowth     = 2 << 20  // maximum number of bytes that references add to a batch
	growthStep    = 16 << 10 // number of added bytes that are reserved at a time
	growthCopies  = 4        // the body, the document, the entity and the encoded command
)

// limitGrowth returns a function that limits and reserves the bytes that references add to a batch.
func limitGrowth(reserve func(n int) error) func(n int) error {
	total, covered := 0, growthStep
	return func(n int) error {
		total += n
		if total > maxGrowth {
			return fault.New(fault.RequestTooLarge, "references would add more than %d bytes to the batch", maxGrowth)
		}
		if total > covered {
			covered += growthStep
			return reserve(growthCopies * growthStep)
		}
		return nil
	}
}
