package entities

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits on the parameter expand.
const (
	maxExpandSteps = 16
	maxExpandDepth = 3
	maxExpandLimit = 100 // maximum number of entities in one list, and of elements of one array
)

// stepKind identifies the form of an [expandStep].
type stepKind byte

const (
	declaredStep   stepKind = iota // author: a reference, or a property stamped with the user
	explicitStep                   // labels@tags: a property and its target collection
	reverseStep                    // comments:issue: a collection and its property
	connectionStep                 // connections:likes or connecting:likes
)

// expandStep is a node in the tree of the paths to expand.
type expandStep struct {
	name string // key in metadata.expand: the step without its query
	kind stepKind
	// property is case-folded. For a connectionStep it is the verb.
	property string
	// collection is the target collection as the client wrote it. For a connectionStep it is
	// "connections" or "connecting".
	collection string
	text       string // the query in parentheses; empty if there is none
	query      *ql.Query
	limit      int
	children   []*expandStep

	writer  *PageWriter       // renders the step's entities; created on first use
	targets map[string]string // target collection of a declaredStep, by source collection
	// dependency is the index of a reverseStep's entry in the read set, or nil if it has none.
	dependency *int
}

func errExpand(format string, args ...any) error {
	return fault.New(fault.IllegalArgument, "expand: "+format, args...)
}

// splitOutside splits text at each separator that is outside parentheses and quotes.
func splitOutside(text string, separator byte) (parts []string) {
	var quote byte
	depth, start := 0, 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case quote != 0 && c == '\\':
			i++
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case depth > 0 && (c == '\'' || c == '"'):
			quote = c
		case c == '(':
			depth++
		case c == ')':
			depth--
		case c == separator && depth == 0:
			parts = append(parts, text[start:i])
			start = i + 1
		}
	}
	return append(parts, text[start:])
}

// parseExpand parses the values of the parameter expand. Commas separate paths, and periods
// separate the steps of a path.
func parseExpand(values []string) ([]*expandStep, error) {
	var root expandStep
	count := 0
	for _, path := range splitOutside(strings.Join(values, ","), ',') {
		texts := splitOutside(path, '.')
		if len(texts) > maxExpandDepth {
			return nil, errExpand("path must have at most %d steps (got %.100q)", maxExpandDepth, path)
		}
		parent := &root
		for _, text := range texts {
			name, query, hasQuery := strings.Cut(strings.TrimSpace(text), "(")
			name = strings.TrimSpace(name)
			if hasQuery && !strings.HasSuffix(query, ")") {
				return nil, errExpand("step %.100q must end with a closing parenthesis", text)
			}
			at := slices.IndexFunc(parent.children, func(s *expandStep) bool { return s.name == name })
			if at < 0 {
				count++
				if count > maxExpandSteps {
					return nil, errExpand("must have at most %d steps", maxExpandSteps)
				}
				at, parent.children = len(parent.children), append(parent.children, &expandStep{name: name})
			}
			parent = parent.children[at]
			if hasQuery && parent.text != "" {
				return nil, errExpand("query of step %.100q must be given only once", name)
			} else if hasQuery {
				parent.text = strings.TrimSuffix(query, ")")
			}
		}
	}
	return root.children, root.parseChildren()
}

func (s *expandStep) parseChildren() error {
	for _, child := range s.children {
		if err := child.parseName(); err != nil {
			return err
		}
		if err := child.parseQuery(); err != nil {
			return err
		}
		if err := child.parseChildren(); err != nil {
			return err
		}
	}
	return nil
}

func (s *expandStep) parseName() error {
	s.property = s.name
	if at := strings.LastIndexByte(s.name, '@'); at >= 0 {
		s.kind = explicitStep
		s.property = s.name[:at]
		s.collection = s.name[at+1:]
	} else if before, after, ok := strings.Cut(s.name, ":"); ok {
		s.kind = reverseStep
		s.collection = casefold.String(before)
		s.property = after
		if s.collection == "connections" || s.collection == "connecting" {
			s.kind = connectionStep
		}
	}
	s.property = casefold.String(s.property)
	lacksCollection := s.kind != declaredStep && s.collection == ""
	if s.property == "" || lacksCollection || strings.ContainsAny(s.name, ")\x00") {
		return errExpand("step %.100q must have the form author, labels@tags, comments:issue or connections:likes", s.name)
	}
	return nil
}

func (s *expandStep) parseQuery() (err error) {
	if s.query, err = ql.ParseStrict(s.text); err != nil {
		return fault.New(fault.CodeOf(err), "expand: query of step %.100q is invalid: %s", s.name, fault.ClientError(err).Message)
	}
	q := s.query
	s.limit = DefaultLimit
	if q.Aggregate != nil {
		s.limit = maxExpandLimit
	}
	switch {
	case s.kind <= explicitStep && (q.Where != nil || q.Order != nil || q.Limit != "" || q.Aggregate != nil), q.Direct != nil:
		return errExpand("step %.100q accepts only a select list", s.name)
	case q.Aggregate != nil && len(s.children) > 0:
		return errExpand("aggregate %.100q must be the last step of its path", s.name)
	case q.Limit != "":
		s.limit, err = StrictLimit([]string{q.Limit}, maxExpandLimit)
	}
	return err
}

// queryFor returns the query of a reverseStep for the entity with the given UUID.
func (s *expandStep) queryFor(id entity.ID) *ql.Query {
	q := *s.query
	q.Where = both(refersTo(s.property, id), q.Where)
	return &q
}

// refersTo returns the condition that a property holds a UUID.
func refersTo(property string, id entity.ID) ql.Node {
	return &ql.Compare{Property: property, Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: id.String()}}
}
