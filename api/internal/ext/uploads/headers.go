package uploads

import (
	"cmp"
	"encoding/base64"
	"mime"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	lengthHeader   = "Upload-Length"
	metadataHeader = "Upload-Metadata"
	expiresHeader  = "Upload-Expires"
	entityHeader   = "X-Trellis-Entity"

	// patchType is the media type of the body of a PATCH.
	patchType = "application/offset+octet-stream"
)

// unsupportedHeaders lists the headers of the extensions of tus that the server does not implement.
var unsupportedHeaders = []string{"Upload-Defer-Length", "Upload-Concat", "Upload-Checksum"}

// checkProtocol rejects a request for another version of tus or for an unsupported extension, and
// one with a parameter or a precondition, which would be ignored.
func checkProtocol(req *wire.Request) error {
	version := req.Header(wire.TusHeader)
	if version != wire.TusVersion {
		return fault.New(fault.PreconditionFailed, "header %s must be %s (got %.40q)", wire.TusHeader, wire.TusVersion, version)
	}
	for _, name := range unsupportedHeaders {
		if req.Header(name) != "" {
			return fault.New(fault.IllegalArgument, "header %s is not supported; create one upload with %s, and send its bytes in order", name, lengthHeader)
		}
	}
	if err := req.RejectConditional(); err != nil {
		return err
	}
	return req.CheckQuery()
}

// checkPatchType rejects a body that does not consist of the file's bytes. A compressed body has
// its checksum at the end, so it could be verified only after its bytes had been stored.
func checkPatchType(req *wire.Request) error {
	if req.IsCompressed() {
		return fault.New(fault.NotSupported, "PATCH of an upload must not have a Content-Encoding; send the bytes uncompressed")
	}
	declared := req.Header("Content-Type")
	mediaType, _, err := mime.ParseMediaType(declared)
	if err != nil || mediaType != patchType {
		return fault.New(fault.NotSupported, "Content-Type must be %s (got %.100q)", patchType, declared)
	}
	return nil
}

// checkNoData rejects a body with any content other than credentials, because the extension
// creation-with-upload is not implemented.
func checkNoData(req *wire.Request) error {
	body, err := req.RawBody()
	if err != nil {
		return err
	}
	if len(body) > 0 && !wire.IsAlwaysBuffered([]byte(req.Header("Content-Type"))) {
		return fault.New(fault.IllegalArgument, "request that creates an upload must not have a body; send the file with PATCH")
	}
	return req.CheckBodyFields()
}

// byteCount parses a required header that contains a number of bytes.
func byteCount(req *wire.Request, name string) (uint64, error) {
	text := req.Header(name)
	n, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		return 0, fault.New(fault.IllegalArgument, "header %s must be a non-negative number of bytes (got %.40q)", name, text)
	}
	return n, nil
}

// metadata holds the supported keys of the header Upload-Metadata.
type metadata struct {
	fileName, fileType string
	entity             string // name or UUID of the entity to write; empty to create one
	properties         []byte // not validated
}

// parseMetadata parses the header Upload-Metadata, which may be empty. It rejects unknown keys.
func parseMetadata(header string) (metadata, error) {
	if len(header) > entity.MaxUploadMetadata {
		return metadata{}, fault.New(fault.IllegalArgument, "header %s must be at most %d bytes long (got %d); write large properties with a separate request", metadataHeader, entity.MaxUploadMetadata, len(header))
	}
	m := metadata{properties: []byte("{}")}
	if strings.TrimSpace(header) == "" {
		return m, nil
	}
	seen := map[string]bool{}
	for pair := range strings.SplitSeq(header, ",") {
		key, encoded, _ := strings.Cut(strings.TrimSpace(pair), " ")
		if !isPlainText(key) || seen[key] {
			return metadata{}, fault.New(fault.IllegalArgument, "keys in header %s must be unique and not empty (got %.40q)", metadataHeader, key)
		}
		seen[key] = true
		value, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(encoded, "="))
		if err != nil {
			return metadata{}, fault.New(fault.IllegalArgument, "value of %.40q in header %s must be in base64", key, metadataHeader)
		}
		if err := m.set(key, value); err != nil {
			return metadata{}, err
		}
	}
	return m, nil
}

func (m *metadata) set(key string, value []byte) error {
	switch key {
	case "filename":
		m.fileName = string(value)
	case "filetype":
		m.fileType = string(value)
	case "name": // Uppy sends name and type in addition to filename and filetype.
		m.fileName = cmp.Or(m.fileName, string(value))
	case "type":
		m.fileType = cmp.Or(m.fileType, string(value))
	case "relativePath", "absolutePath", "authorName", "authorUrl": // Uppy adds these by itself.
	case "properties":
		m.properties = value
	case "entity":
		m.entity = string(value)
		if !isPlainText(m.entity) {
			return fault.New(fault.IllegalArgument, "value of \"entity\" in header %s must be a name or a UUID (got %.40q)", metadataHeader, value)
		}
	default:
		return fault.New(fault.IllegalArgument, `unknown key %.40q in header %s; send the entity's properties as a JSON object in the key "properties"`, key, metadataHeader)
	}
	return nil
}

// isPlainText reports whether s is UTF-8 that is not blank and has no control characters.
func isPlainText(s string) bool {
	return strings.TrimSpace(s) != "" && utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl)
}
