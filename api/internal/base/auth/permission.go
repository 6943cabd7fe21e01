package auth

import (
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Op is a bit set of the operations that a permission can grant.
type Op byte

// These operations correspond to the HTTP methods.
const (
	Get Op = 1 << iota
	Put
	Post
	Delete

	allOps = Get | Put | Post | Delete
)

// OpOf returns the operation for an HTTP method, ignoring case. HEAD is treated as GET. For an
// unknown method it returns zero, which no permission grants.
func OpOf(method string) Op {
	switch strings.ToUpper(method) {
	case "GET", "HEAD":
		return Get
	case "PUT":
		return Put
	case "POST":
		return Post
	case "DELETE":
		return Delete
	}
	return 0
}

// These constants limit the size of a permission string.
const (
	maxPermission = 1024 // maximum length, in bytes
	maxSegments   = 63   // maximum number of segments in one pattern, limited by the width of the states type
)

// Permission is a parsed permission string, consisting of operations and path patterns. It is
// immutable.
type Permission struct {
	text     string
	ops      Op
	patterns []pattern
}

// ParsePermission parses a permission of the form "operations:path". It returns an IllegalArgument
// error if the string is empty, exceeds a size limit or names an unknown operation.
func ParsePermission(s string) (*Permission, error) {
	if len(s) > maxPermission {
		return nil, fault.New(fault.IllegalArgument, "permission must be at most %d bytes long (got %d)", maxPermission, len(s))
	}
	if !utf8.ValidString(s) {
		return nil, fault.New(fault.IllegalArgument, "permission is not valid UTF-8")
	}
	text := casefold.String(strings.TrimSpace(s))
	if text == "" {
		return nil, fault.New(fault.IllegalArgument, "permission must not be empty")
	}
	p := &Permission{text: text, ops: allOps}
	paths := text
	if ops, rest, ok := strings.Cut(text, ":"); ok && !strings.HasPrefix(text, "/") {
		var err error
		if p.ops, err = parseOps(ops); err != nil {
			return nil, err
		}
		paths = rest
	}
	for path := range strings.SplitSeq(paths, ",") {
		pat, err := compile(path)
		if err != nil {
			return nil, err
		}
		p.patterns = append(p.patterns, pat)
	}
	return p, nil
}

func parseOps(list string) (Op, error) {
	list = strings.TrimSpace(list)
	if list == "" || list == "*" {
		return allOps, nil
	}
	var ops Op
	for name := range strings.SplitSeq(list, ",") {
		switch name = strings.TrimSpace(name); name {
		case "*":
			ops = allOps
		case "get", "put", "post", "delete":
			ops |= OpOf(name)
		default:
			return 0, fault.New(fault.IllegalArgument, "unknown operation %q in permission", name)
		}
	}
	return ops, nil
}

// String returns the form in which the permission is stored and compared: the original string,
// trimmed and converted to lowercase.
func (p *Permission) String() string { return p.text }

// Caller identifies the user that the ${user} variable refers to. The zero Caller is not a user and
// matches no pattern that contains the variable.
type Caller struct {
	Username string
	ID       entity.ID

	budget *stepBudget // matching budget of the request; nil means unlimited
}

// Grants reports whether p allows op on a path. The path consists of decoded segments and is
// relative to the application.
func (p *Permission) Grants(op Op, path []string, caller Caller) bool {
	if op == 0 || p.ops&op != op {
		return false
	}
	for i := range p.patterns {
		if p.patterns[i].matches(op, path, caller) {
			return true
		}
	}
	return false
}

// Selected replaces a path segment that selects several entities, such as a query, in a permission
// check. Only the pattern segments * and ** match it. It is not valid UTF-8, so that it cannot
// equal an entity's name.
const Selected = "\xff"

// MaxPathSegments exceeds the number of segments in any permission or request path.
const MaxPathSegments = 1024

// SplitPath splits a path at slashes and omits empty segments. It returns at most
// [MaxPathSegments], the last of which then contains the rest of the path.
func SplitPath(path string) []string {
	var segments []string
	for path = strings.Trim(path, "/"); path != ""; path = strings.TrimLeft(path, "/") {
		if len(segments) == MaxPathSegments-1 {
			return append(segments, path)
		}
		var segment string
		segment, path, _ = strings.Cut(path, "/")
		segments = append(segments, segment)
	}
	return segments
}

// pattern is a compiled path pattern.
type pattern struct {
	segments []segment
	user     bool // whether any segment refers to the caller
	lastAny  bool // whether the last segment is exactly "*"
}

// segment is one segment of a pattern. Unless deep or data is set, it consists of a sequence of
// parts.
type segment struct {
	deep      bool   // whether the segment is "**"
	data      bool   // whether the segment is "${data}", which matches any custom collection
	user      bool   // whether any part refers to the caller
	me        bool   // whether the segment is "me", which matches the caller and the literal "me"
	literal   string // the segment's value, if it consists of a single literal part
	canonical string // the segment's literal value, normalized as a collection name
	parts     []part
}

type partKind byte

const (
	partLiteral partKind = iota
	partOne              // the "?" wildcard
	partRun              // the "*" wildcard
	partUser             // the "${user}" variable
)

type part struct {
	kind partKind
	text string
}

// These variables may appear in path patterns. ${data} is recognized only if it is the whole first
// segment of the pattern.
const (
	userVariable = "${user}"
	dataVariable = "${data}"
)

func compile(path string) (pattern, error) {
	var pat pattern
	path = strings.TrimSpace(path)
	if path == "*" {
		path = "/**"
	}
	for _, text := range SplitPath(path) {
		if len(pat.segments) == maxSegments {
			return pattern{}, fault.New(fault.IllegalArgument, "permission path must have at most %d segments", maxSegments)
		}
		seg := segment{data: true}
		if text != dataVariable || len(pat.segments) > 0 {
			seg = compileSegment(text)
		}
		for _, p := range seg.parts {
			seg.user = seg.user || p.kind == partUser
		}
		pat.user = pat.user || seg.user
		pat.segments = append(pat.segments, seg)
		pat.lastAny = text == "*"
	}
	return pat, nil
}

func compileSegment(text string) segment {
	switch text {
	case "**":
		return segment{deep: true}
	case "me":
		return segment{me: true, parts: []part{{kind: partUser}}}
	}
	var parts []part
	start := 0
	flush := func(end int) {
		if end > start {
			parts = append(parts, part{kind: partLiteral, text: text[start:end]})
		}
	}
	for i := 0; i < len(text); {
		switch {
		case text[i] == '?':
			flush(i)
			parts = append(parts, part{kind: partOne})
			i++
		case text[i] == '*':
			flush(i)
			if n := len(parts); n == 0 || parts[n-1].kind != partRun {
				parts = append(parts, part{kind: partRun})
			}
			i++
		case strings.HasPrefix(text[i:], userVariable):
			flush(i)
			parts = append(parts, part{kind: partUser})
			i += len(userVariable)
		default:
			i++
			continue
		}
		start = i
	}
	flush(len(text))
	seg := segment{parts: parts}
	if len(parts) == 1 && parts[0].kind == partLiteral {
		seg.literal, seg.canonical = text, inflect.Collection(text)
	}
	return seg
}

// self is the value that replaces ${user} while a pattern is matched: the caller's UUID or
// username. A username matches only directly after "users" in a path, because an entity of that
// name in another collection may belong to someone who had the username earlier.
type self struct {
	name string // lowercase username or UUID
	id   bool

	budget *stepBudget
}

// identities omits a username that a path would treat as the UUID of another entity.
func (c Caller) identities() [2]self {
	name := casefold.String(c.Username)
	if _, isID := entity.ParseID(name); isID {
		name = ""
	}
	return [2]self{{name: name, budget: c.budget}, {name: c.ID.String(), id: true, budget: c.budget}}
}

// at returns the value of ${user} for pattern segment s, given the preceding segment of the path.
// It returns "" if the variable cannot match at that position.
func (u self) at(s *segment, before string) string {
	if !s.user || u.id {
		return u.name
	}
	if !u.budget.charge(stepsPerInflect + 4*len(before)) {
		return ""
	}
	if inflect.Collection(before) != schema.User.Type().Collection {
		return ""
	}
	return u.name
}

// matches reports whether the pattern matches a path. If the pattern contains ${user}, matches
// tries both the caller's username and the caller's UUID, using the same value for all occurrences
// of the variable.
func (pat *pattern) matches(op Op, path []string, caller Caller) bool {
	if len(pat.segments) == 1 && pat.segments[0].deep {
		return true
	}
	if !pat.user {
		return caller.budget.charge(2) && pat.matchesAs(op, path, self{budget: caller.budget})
	}
	if !caller.budget.charge(stepsPerPattern+len(caller.Username)) || caller.ID.IsZero() {
		return false
	}
	for _, user := range caller.identities() {
		if user.name != "" && pat.matchesAs(op, path, user) {
			return true
		}
	}
	return false
}

// matchesAs reports whether the pattern matches a path when user is substituted for ${user}. A
// pattern such as /cats/* also matches /cats, unless op is PUT or DELETE, because those operations
// on a whole collection would modify many entities.
func (pat *pattern) matchesAs(op Op, path []string, user self) bool {
	own := pat.user && op&(Put|Post) != 0
	if matchPath(pat.segments, path, user, own) {
		return true
	}
	return pat.lastAny && op&(Put|Delete) == 0 && matchPath(pat.segments[:len(pat.segments)-1], path, user, own)
}

// confersPermissions reports whether a segment that follows /users/{user} in a path refers to a
// source of permissions, such as the user's roles or groups. A pattern that contains ${user} allows
// PUT or POST on such a segment only if it names the segment literally, not through a wildcard.
// Otherwise users with full access to their own entity could escalate their privileges.
func confersPermissions(word string) bool {
	switch word = inflect.Collection(word); word {
	case "permissions", "rolenames":
		return true
	}
	t := schema.Default(word)
	return t != nil && t.Grantee > schema.User
}

// segmentSteps returns the cost of comparing a path segment with a literal pattern segment, in the
// steps that a [stepBudget] counts. If the boolean argument is true, the cost also includes
// normalizing the path segment as a collection name.
func segmentSteps(text string, own bool) int {
	if own {
		return stepsPerInflect + 4*len(text)
	}
	return 4 + len(text)
}

// matchPath reports whether the pattern segments match a path. On a mismatch, it backtracks to the
// most recent ** and lets it consume one more segment. The boolean argument prevents users from
// granting themselves permissions: if it is true, wildcards do not match a segment such as "roles"
// that directly follows the caller's name or "me".
func matchPath(pat []segment, path []string, user self, own bool) bool {
	needsLiteral := func(j int) bool {
		return own && j > 0 && (casefold.Equal(path[j-1], user.name) || strings.EqualFold(path[j-1], "me")) && confersPermissions(path[j])
	}
	i, j := 0, 0
	deep, taken := -1, 0
	for j < len(path) {
		switch {
		case !user.budget.charge(segmentSteps(path[j], own) + segmentSteps(path[taken], own)):
			return false
		case i < len(pat) && pat[i].deep:
			deep, taken = i, j
			i++
		case i < len(pat) && pat[i].matches(path[j], j == 0, user.at(&pat[i], path[max(0, j-1)]), user.budget) && (pat[i].literal != "" || !needsLiteral(j)):
			i++
			j++
		case deep >= 0 && !needsLiteral(taken):
			taken++
			i, j = deep+1, taken
		default:
			return false
		}
	}
	for i < len(pat) && pat[i].deep {
		i++
	}
	return i == len(pat)
}

// matches reports whether s matches one path segment. The first segment of a path names a
// collection and is compared by its canonical name.
func (s *segment) matches(text string, first bool, user string, b *stepBudget) bool {
	if first && !b.charge(stepsPerInflect+4*len(text)) {
		return false
	}
	if s.data {
		return first && b.isData(text)
	}
	switch {
	case text == Selected:
		return len(s.parts) == 1 && s.parts[0].kind == partRun
	case first:
		text = inflect.Collection(text)
	default:
		text = casefold.String(text)
	}
	switch {
	case s.literal != "" && first:
		return text == s.canonical
	case s.literal != "":
		return text == s.literal
	case s.me && text == "me":
		return true
	}
	return matchParts(s.parts, text, user, b)
}

// matchParts matches text against a sequence of wildcards and literals. On a mismatch, it
// backtracks to the most recent *.
func matchParts(parts []part, text, user string, b *stepBudget) bool {
	i, rest := 0, text
	run, from := -1, ""
	for {
		if i == len(parts) && rest == "" {
			return true
		}
		if i < len(parts) {
			if !b.charge(2 + (len(parts[i].text)+len(user))/64) {
				return false
			}
			if parts[i].kind == partRun {
				if i == len(parts)-1 {
					return true
				}
				i++
				run, from = i, rest
				continue
			}
			if after, ok := parts[i].consume(rest, user); ok {
				i, rest = i+1, after
				continue
			}
		}
		if run < 0 || from == "" {
			return false
		}
		_, n := utf8.DecodeRuneInString(from)
		from = from[n:]
		i, rest = run, from
	}
}

// consume matches the part against the start of text and returns the remainder.
func (p *part) consume(text, user string) (string, bool) {
	switch p.kind {
	case partOne:
		if text == "" {
			return "", false
		}
		_, n := utf8.DecodeRuneInString(text)
		return text[n:], true
	case partUser:
		if user == "" {
			return "", false
		}
		return strings.CutPrefix(text, user)
	}
	return strings.CutPrefix(text, p.text)
}
