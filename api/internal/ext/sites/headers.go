package sites

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// headerBlock is a pattern of headersFile with the lines that follow it.
type headerBlock struct {
	pattern
	lines []headerLine
	size  int // size of the lines in a response, in bytes
}

type headerLine struct {
	name, value string
	isRemoval   bool
}

func headerSize(name, value string) int { return len(name) + len(value) + len(": \r\n") }

// addHeaderLine parses a pattern, "Name: value" or "! Name". Indentation is not significant.
func (rs *rules) addHeaderLine(_ int, line string) error {
	if line[0] == '*' {
		line = "/" + line
	}
	if line[0] == '/' || strings.HasPrefix(line, "https://") || strings.HasPrefix(line, "http://") {
		line, _, _ = strings.Cut(line, " #")
		p, err := parsePattern(strings.TrimSpace(line), "")
		rs.blocks = append(rs.blocks, headerBlock{pattern: p})
		if len(strings.Fields(line)) > 1 {
			return errors.New("path must be on a line of its own; write a space as %20, and start a comment with #")
		}
		stepsErr := rs.countSteps(&p, 0)
		return cmp.Or(err, stepsErr)
	}
	line, isRemoval := strings.CutPrefix(line, "!")
	name, value, hasValue := strings.Cut(line, ":")
	if hasValue == isRemoval || rs.blocks == nil {
		return errors.New(`expected a path that starts with /, followed by lines of the form "Name: value" or "! Name"`)
	}
	b, h := &rs.blocks[len(rs.blocks)-1], headerLine{http.CanonicalHeaderKey(strings.TrimSpace(name)), strings.TrimSpace(value), isRemoval}
	b.size += headerSize(h.name, h.value)
	if b.size > wire.MaxSiteHeaderBytes {
		return fmt.Errorf("headers of one path exceed the limit of %d bytes; remove some", wire.MaxSiteHeaderBytes)
	}
	b.lines = append(b.lines, h)
	return h.validate(b.isUsedIn(h.value))
}

func (h headerLine) validate(hasPlaceholder bool) error {
	switch h.name {
	case "Basic-Auth":
		return errors.New("header Basic-Auth is not supported, because every file of a site is public; remove it, and serve private data through the API")
	case "Etag", "Accept-Ranges", "Content-Range":
		return fmt.Errorf("header %s is set by the server; remove the line", h.name)
	case "X-Content-Type-Options":
		if !strings.EqualFold(h.value, "nosniff") {
			return errors.New("header X-Content-Type-Options is always nosniff; remove the line, and set Content-Type if a file has the wrong type")
		}
		return nil
	case "Content-Encoding": // The build has compressed the file, as game engines do.
		if h.value == "gzip" || h.value == "br" || h.value == "zstd" {
			return nil
		}
	case "Location", "Refresh", "Set-Cookie", "Content-Type", "Clear-Site-Data":
		if hasPlaceholder {
			return fmt.Errorf("header %s must not have placeholders, because any link could then choose its value; use a fixed value", h.name)
		}
		if h.isRemoval {
			return nil
		}
	}
	if err := wire.CheckSiteHeader(h.name, h.value); err != nil {
		return errors.New(fault.ClientError(err).Message)
	}
	return nil
}

func controlsCaching(name string) bool {
	return strings.HasSuffix(name, "Cache-Control") || name == "Surrogate-Control"
}

// isExclusive reports whether joining the values of several blocks would make a header invalid or
// contradictory.
func isExclusive(name string) bool {
	switch name {
	case "Content-Type", "Content-Encoding", "Content-Disposition", "Access-Control-Allow-Origin", "X-Frame-Options", "Strict-Transport-Security", "Expires":
		return true
	}
	return controlsCaching(name) || strings.HasPrefix(name, "Cross-Origin-")
}

// specificity ranks exact paths above patterns, and longer patterns above shorter ones.
func (b *headerBlock) specificity() int {
	if b.isExact {
		return 4 * maxLineBytes
	}
	return len(b.path)
}

// findHeaders returns the headers for a request. A removed header has an entry without values.
func (rs *rules) findHeaders(r *siteRequest) (http.Header, error) {
	headers := http.Header{}
	sources := map[string]*headerBlock{}
	size := 0
	for i := range rs.blocks {
		b := &rs.blocks[i]
		values, ok := b.match(r)
		if !ok {
			continue
		}
		for _, h := range b.lines {
			if h.isRemoval {
				headers[h.name], sources[h.name] = nil, nil
				continue
			}
			// Values that are later replaced also count, so that the limit bounds the work.
			value := b.expand(h.value, values)
			size += max(headerSize(h.name, value), len(h.value))
			if size > wire.MaxSiteHeaderBytes || len(value) > maxLineBytes {
				return nil, fault.New(fault.BadRequest, "_headers: headers for this URL exceed %d bytes in total or %d bytes each; shorten them", wire.MaxSiteHeaderBytes, maxLineBytes)
			}
			if strings.Count(value, "<//") > strings.Count(h.value, "<//") {
				return nil, fault.New(fault.BadRequest, "_headers: this URL would insert a host name into header %s", h.name)
			}
			if other := sources[h.name]; other != nil && isExclusive(h.name) {
				if other.specificity() > b.specificity() {
					continue
				}
				if other != b || !controlsCaching(h.name) {
					headers[h.name] = nil
				}
			}
			sources[h.name] = b
			if list := headers[h.name]; list == nil || list[len(list)-1] != value {
				headers[h.name] = append(headers[h.name], value)
			}
		}
	}
	return headers, nil
}

// dropFileHeaders removes the headers that describe the requested file, for a response that has
// another page in its place. Otherwise, browsers could cache that page as a script for a year.
func dropFileHeaders(headers http.Header) {
	for name, values := range headers {
		allowsCaching := controlsCaching(name) && !strings.Contains(strings.Join(values, ","), "no-store")
		describesFile := name == "Content-Type" || name == "Content-Encoding" || name == "Content-Disposition"
		if allowsCaching || name == "Expires" || describesFile {
			delete(headers, name)
		}
	}
}
