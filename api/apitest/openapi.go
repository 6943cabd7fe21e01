package apitest

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/storage/entity"
)

// Description is a server's OpenAPI description, used to validate responses.
type Description struct {
	Doc      map[string]any
	patterns map[patternKey][][]string // segments of the documented paths
	inApp    []string                  // components that the operations in an application return
	mu       sync.Mutex
	compiler *jsonschema.Compiler
	schemas  map[string]*jsonschema.Schema
}

type patternKey struct {
	method   string // in lowercase
	segments int
}

// FetchDescription downloads the OpenAPI description from the server at url.
func FetchDescription(client *http.Client, url string) (d *Description, err error) {
	resp, err := client.Get(url + "/openapi.json")
	if err != nil {
		return nil, fmt.Errorf("fetch OpenAPI description: %w", err)
	}
	defer func() { err = errors.Join(err, resp.Body.Close()) }()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("read OpenAPI description: %w", err)
	}
	return NewDescription(text)
}

// NewDescription parses an OpenAPI document, either the server's /openapi.json or an application's.
// Unlike the published schemas, those of the result reject undeclared fields.
func NewDescription(document []byte) (*Description, error) {
	d := &Description{compiler: jsonschema.NewCompiler(), schemas: map[string]*jsonschema.Schema{}}
	if err := json.Unmarshal(document, &d.Doc); err != nil {
		return nil, fmt.Errorf("parse OpenAPI description: %w", err)
	}
	d.patterns = map[patternKey][][]string{}
	paths, _ := d.Doc["paths"].(map[string]any)
	for pattern, item := range paths {
		parts := strings.Split(pattern, "/")
		for method, operation := range item.(map[string]any) {
			if name := responseComponent(operation); name != "" && strings.HasPrefix(pattern, route.InApp) && !slices.Contains(d.inApp, name) {
				d.inApp = append(d.inApp, name)
			}
			key := patternKey{method, len(parts)}
			d.patterns[key] = append(d.patterns[key], parts)
		}
	}
	closeObjects(d.Doc)
	if err := d.compiler.AddResource("urn:api", d.Doc); err != nil {
		return nil, fmt.Errorf("load OpenAPI description: %w", err)
	}
	return d, nil
}

// closeObjects forbids additional properties in every object schema that does not mention them.
func closeObjects(value any) {
	object, _ := value.(map[string]any)
	for _, child := range object {
		closeObjects(child)
	}
	if object["type"] == "object" && object["additionalProperties"] == nil {
		object["additionalProperties"] = false
	}
}

var pointerEscaper = strings.NewReplacer("~", "~0", "/", "~1")

// Schema compiles the schema at the given location in the document. Each argument is one segment of
// a JSON pointer.
func (d *Description) Schema(location ...string) (*jsonschema.Schema, error) {
	at := "urn:api#"
	for _, part := range location {
		at += "/" + url.PathEscape(pointerEscaper.Replace(part))
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if s := d.schemas[at]; s != nil {
		return s, nil
	}
	s, err := d.compiler.Compile(at)
	if err == nil {
		d.schemas[at] = s
	}
	return s, err
}

// Pattern returns the documented path pattern that matches a request, or "" if none matches.
// If several patterns match, a literal segment takes precedence over a placeholder, from left to
// right.
func (d *Description) Pattern(method, path string) string {
	best, bestScore := "", ""
	segments := strings.Split(path, "/")
	canonical := strings.Split(abbreviations.Replace(strings.ToLower(path)), "/")
	if len(segments) > 3 && !wire.Reserved(segments[1]) {
		canonical[3] = inflect.Collection(segments[3])
	}
	for _, parts := range d.patterns[patternKey{strings.ToLower(method), len(segments)}] {
		score := make([]byte, len(parts))
		for i, part := range parts {
			switch {
			case strings.EqualFold(part, segments[i]), part == canonical[i]:
				score[i] = '2'
			case strings.HasPrefix(part, "{") && segments[i] != "" && (i > 1 || !wire.Reserved(segments[i])):
				score[i] = '1'
			default:
				score = nil
			}
			if score == nil {
				break
			}
		}
		if string(score) > bestScore {
			best, bestScore = strings.Join(parts, "/"), string(score)
		}
	}
	return best
}

// Check returns an error if a response does not conform to the description of its route.
func (d *Description) Check(method, path string, a Response) error {
	normalized := normalizePath(path)
	pattern := d.Pattern(method, normalized)
	err := d.check(strings.ToLower(method), pattern, a)
	if err == nil {
		return nil
	}
	mayMatchOtherRoute := a.Status == 200 && isAmbiguous(normalized, pattern)
	if mayMatchOtherRoute && (d.matchesAny(a, "Entities") || d.matchesAny(a, d.inApp...)) {
		return nil
	}
	return fmt.Errorf("response to %s %s (status %d, body %.500s) does not match the OpenAPI description: %w", method, path, a.Status, a.Body, err)
}

// CheckRoute is like [Description.Check] for a request whose route is known. It does not accept the
// responses of other operations, even if the path is ambiguous.
func (d *Description) CheckRoute(e *route.Entry, a Response) error {
	return d.check(strings.ToLower(e.Method), d.Pattern(e.Method, e.Path), a)
}

var (
	matrix        = regexp.MustCompile(`(;|%7B)[^/]*`)
	abbreviations = strings.NewReplacer("/organizations", "/orgs", "/applications", "/apps")
	slashes       = regexp.MustCompile(`/{2,}`)
)

// normalizePath removes the inline queries and redundant slashes that Usergrid clients may put in a
// path.
func normalizePath(path string) string {
	path = slashes.ReplaceAllString(matrix.ReplaceAllString(path, ""), "/")
	return "/" + strings.Trim(path, "/")
}

func (d *Description) check(method, pattern string, a Response) error {
	media, _, err := mime.ParseMediaType(a.Header.Get("Content-Type"))
	isJSON := err == nil && media == "application/json"
	isFile := a.Header.Get("Accept-Ranges") != ""
	if !isJSON || isFile || method == "head" {
		return nil // Files (including JSON files) and HTML pages have no schema.
	}
	item, _ := d.Doc["paths"].(map[string]any)[pattern].(map[string]any)
	operation, _ := item[method].(map[string]any)
	responses, _ := operation["responses"].(map[string]any)
	status := strconv.Itoa(a.Status)
	response, isDocumented := responses[status].(map[string]any)
	var location []string
	switch {
	case a.Status >= 400 && !isDocumented:
		location = []string{"components", "schemas", "Error"}
	case operation == nil:
		return errors.New("route is not documented")
	case !isDocumented:
		return errors.New("status code is not documented")
	default:
		content, _ := response["content"].(map[string]any)
		described, _ := content[media].(map[string]any)
		if schema, _ := described["schema"].(map[string]any); content["*/*"] != nil || schema["format"] == "binary" {
			return nil
		}
		location = []string{"paths", pattern, method, "responses", status, "content", media, "schema"}
	}
	return d.validate(a, location...)
}

// isAmbiguous reports whether a request for application data may belong to another operation than
// its pattern suggests. The description cannot list every such path: a path can follow any number
// of connections, the name of a group can have several segments, and a UUID can replace the names
// of the organization and the application.
func isAmbiguous(path, pattern string) bool {
	first := strings.Split(path, "/")[1]
	if first == "management" || first == "system" {
		return false
	}
	_, byID := entity.ParseID(first)
	return byID || pattern == "" || strings.Contains(pattern, "{collection}/{entity}")
}

// matchesAny reports whether a response conforms to one of the named components.
func (d *Description) matchesAny(a Response, components ...string) bool {
	return slices.ContainsFunc(components, func(name string) bool { return d.validate(a, "components", "schemas", name) == nil })
}

// responseComponent returns the name of the component that an operation returns, or "".
func responseComponent(operation any) string {
	for _, key := range []string{"responses", "200", "content", route.JSON, "schema", "$ref"} {
		object, _ := operation.(map[string]any)
		operation = object[key]
	}
	ref, _ := operation.(string)
	return strings.TrimPrefix(ref, "#/components/schemas/")
}

// validate checks the body of a response against the schema at the given location.
func (d *Description) validate(a Response, location ...string) error {
	schema, err := d.Schema(location...)
	if err != nil {
		return err
	}
	if a.Fields != nil {
		return schema.Validate(a.Fields)
	}
	got, err := jsonschema.UnmarshalJSON(strings.NewReader(a.Body))
	if err != nil {
		return fmt.Errorf("invalid JSON: %w", err)
	}
	return schema.Validate(got)
}

// cachedDescription is an OpenAPI description that is fetched at its first use.
type cachedDescription struct {
	once  sync.Once
	value *Description
	err   error
}

// commonDescription describes all servers without a test extension.
var commonDescription cachedDescription

// Description returns the server's OpenAPI description, which the caller must not modify.
func (s *Server) Description() (*Description, error) {
	cached := s.description
	cached.once.Do(func() { cached.value, cached.err = FetchDescription(s.client, s.URL) })
	return cached.value, cached.err
}

// check validates a response against the OpenAPI description. It skips validation in benchmarks, so
// that they measure only the server.
func (s *Server) check(req *http.Request, a Response) error {
	if benchmarking() {
		return nil
	}
	d, err := s.Description()
	if err != nil {
		return err
	}
	if req.Header.Get("Idempotency-Key") != "" && d.matchesAny(a, "Envelope", "Entities") {
		return nil // The response to a retry may omit the result.
	}
	return d.Check(req.Method, req.URL.EscapedPath(), a)
}

// benchmarking reports whether the test binary is running benchmarks.
func benchmarking() bool {
	f := flag.Lookup("test.bench")
	return f != nil && f.Value.String() != ""
}
