package sites

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/fault"
)

// A manifest lists the rule files under these paths. No request can name them, because the paths
// of other files have no leading slash. The slash also distinguishes them from the files of the
// same names that version 0.2 stored without validation.
const (
	headersFile   = "/_headers"
	redirectsFile = "/_redirects"
)

const (
	maxRuleFileBytes = 1 << 20
	maxRuleLines     = 10_000  // lines of a rule file, excluding comments and blank lines
	maxLineBytes     = 8 << 10 // length of a line, and of a destination or value after substitution
	maxMatchSteps    = 20_000  // limit of rules.steps
	maxRuleErrors    = 10      // invalid lines that a rejected deployment reports
	maxWarnings      = 50      // warnings that a deployment reports individually
)

func isRuleFile(name string) bool { return name == headersFile || name == redirectsFile }

// rules holds the parsed rule files of a release.
type rules struct {
	redirects []redirect
	blocks    []headerBlock
	size      int // total size of the files, in bytes
	steps     int // segments and parameters that a request may be compared with one at a time
}

// cost returns the work of matching one request, as an equivalent number of bytes. The URL may be
// encoded once for each placeholder of each skipped redirect.
func (rs *rules) cost(r *siteRequest) int {
	return rs.size + 64*rs.steps + (len(r.path.text)+len(r.query))*(1+maxPlaceholders*min(len(rs.redirects), maxSelfRedirects))
}

// countSteps accounts for a pattern with the given number of query parameters.
func (rs *rules) countSteps(p *pattern, parameters int) error {
	rs.steps += parameters + strings.Count(string(p.host), "/")
	if !p.isExact {
		rs.steps += strings.Count(string(p.path), "/")
	}
	if rs.steps > maxMatchSteps {
		return fmt.Errorf("patterns with wildcards, host names or parameters exceed %d segments in total; remove or combine some", maxMatchSteps)
	}
	return nil
}

// ruleMemory estimates the memory that a rule file needs once it is parsed, in bytes.
func ruleMemory(text string) int {
	lines := min(strings.Count(text, "\n")+1, maxRuleLines)
	return 4*len(text) + 192*lines + 32*min(strings.Count(text, ":")+strings.Count(text, "="), 2*maxPlaceholders*lines)
}

// parse adds the rules of headersFile or redirectsFile. Its error names the invalid lines.
func (rs *rules) parse(b resourceBudget, name, text string) error {
	rs.size += len(text)
	add := rs.addRedirect
	if name == headersFile {
		add = rs.addHeaderLine
	}
	var problems []string
	number, count := 0, 0
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		number++
		line = strings.TrimSpace(line)
		if line == "" || (line[0] == '#' && !strings.Contains(line, "\r")) {
			continue
		}
		report := func(problem string) { problems = append(problems, fmt.Sprintf("%s:%d: %s", name[1:], number, problem)) }
		switch count++; {
		case count > maxRuleLines:
			report(fmt.Sprintf("file exceeds the limit of %d lines; combine rules with * or placeholders", maxRuleLines))
		case len(line) > maxLineBytes:
			report(fmt.Sprintf("line exceeds the limit of %d bytes; shorten it", maxLineBytes))
		case !utf8.ValidString(line) || strings.ContainsFunc(line, func(r rune) bool { return r != '\t' && unicode.IsControl(r) }):
			report("line has invalid characters; save the file as UTF-8 with LF or CRLF line endings")
		default:
			err := b.Compute(len(line), func() error {
				if err := add(number, line); err != nil {
					report(err.Error())
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
		if len(problems) == maxRuleErrors || count > maxRuleLines {
			break
		}
	}
	if problems != nil {
		return fault.New(fault.IllegalArgument, "%s", strings.Join(problems, "\n"))
	}
	return nil
}
