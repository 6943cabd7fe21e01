package webhooks

import (
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxHeaders     = 16
	maxHeaderBytes = 8 << 10 // maximum total length of the names and values
	// sealedHeaders is the credential kind under which the custom headers are encrypted.
	sealedHeaders byte = 'w'
)

// Headers maps the canonical names of custom headers to their values, which are secrets.
type Headers map[string]string

// reservedHeaders lists the headers that describe the body or control the connection.
var reservedHeaders = []string{
	"Connection", "Content-Encoding", "Content-Length", "Content-Type", "Expect", "Host", "Http2-Settings", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
	"Webhook-Id", "Webhook-Signature", "Webhook-Timestamp",
}

// ParseHeaders parses a JSON object of custom headers. For null, it returns an empty, non-nil
// map. Its errors never contain a header value.
func ParseHeaders(v jsontext.Value) (Headers, error) {
	invalid := func(format string, args ...any) (Headers, error) {
		return nil, fault.New(fault.IllegalArgument, format, args...)
	}
	headers, size := Headers{}, 0
	if string(v) == "null" {
		return headers, nil
	}
	if !v.IsObject() {
		return invalid("headers must be an object that maps header names to strings")
	}
	for given, raw := range v.Members() {
		name := http.CanonicalHeaderKey(given)
		value, isString := raw.Text()
		size += len(name) + len(value)
		switch {
		case len(headers) == maxHeaders || size > maxHeaderBytes:
			return invalid("webhook must have at most %d headers, with at most %d bytes in total", maxHeaders, maxHeaderBytes)
		case !httpguts.ValidHeaderFieldName(name):
			return invalid("invalid header name %.100q", given)
		case slices.Contains(reservedHeaders, name) || strings.HasPrefix(name, "Proxy-"):
			return invalid("header %.100q is reserved", given)
		case headers[name] != "":
			return invalid("header %.100q must appear only once", given)
		case !isString || value == "" || value != strings.TrimSpace(value) || strings.ContainsFunc(value, func(r rune) bool { return r < ' ' || r > '~' }):
			return invalid("value of header %.100q must be a non-empty string of printable ASCII characters, without leading or trailing spaces", given)
		}
		headers[name] = value
	}
	return headers, nil
}

// setHeaders encrypts headers and stores them in h, replacing the previous ones.
func (s *Service) setHeaders(id entity.ID, h *hook, headers Headers) error {
	h.HeaderNames = slices.Sorted(maps.Keys(headers))
	h.Headers = nil
	if len(headers) == 0 {
		return nil
	}
	plain, err := json.Marshal(headers)
	if err == nil {
		h.Headers, err = s.Directory.Seal(id, sealedHeaders, plain)
	}
	return err
}

// openHeaders decrypts the custom headers. Its error is safe to show to the webhook's owner.
func (s *Service) openHeaders(id entity.ID, h *hook) (headers Headers, err error) {
	if h.Headers == nil {
		return Headers{}, nil
	}
	plain, err := s.Directory.Open(id, sealedHeaders, h.Headers)
	if err != nil || json.Unmarshal(plain, &headers) != nil {
		return nil, errors.New("cannot decrypt the custom headers with the server's keys; set the headers again")
	}
	return headers, nil
}

// checkSameURL returns an error unless to is exactly the URL for which the custom headers were set.
// Otherwise an administrator could read the headers by changing the URL. Even another path or query
// can belong to another receiver on a shared host.
func checkSameURL(from, to string) error {
	if from == to {
		return nil
	}
	return fault.New(fault.IllegalArgument, `cannot send the stored headers to another URL; update the webhook with both "url" and "headers", or remove the headers first`)
}
