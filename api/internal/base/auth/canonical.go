package auth

import (
	"slices"
	"strings"
)

// Canonical returns the canonical form of p, which is the same for equivalent permissions.
// Operations and paths are ordered and deduplicated, and the first segment of each path is
// pluralized.
func (p *Permission) Canonical() string {
	var ops []string
	for _, op := range []struct {
		is   Op
		name string
	}{{Get, "get"}, {Put, "put"}, {Post, "post"}, {Delete, "delete"}} {
		if p.ops&op.is != 0 {
			ops = append(ops, op.name)
		}
	}
	paths := make([]string, len(p.patterns))
	for i := range p.patterns {
		paths[i] = p.patterns[i].canonicalString()
	}
	slices.Sort(paths)
	return strings.Join(ops, ",") + ":" + strings.Join(slices.Compact(paths), ",")
}

func (pat *pattern) canonicalString() string {
	if len(pat.segments) == 0 {
		return "/"
	}
	var b strings.Builder
	for i := range pat.segments {
		b.WriteByte('/')
		switch s := &pat.segments[i]; {
		case s.deep:
			b.WriteString("**")
		case s.data:
			b.WriteString(dataVariable)
		case s.me:
			b.WriteString("me")
		case i == 0 && s.literal != "":
			b.WriteString(s.canonical)
		default:
			for _, part := range s.parts {
				b.WriteString(part.syntax())
			}
		}
	}
	return b.String()
}

func (p *part) syntax() string {
	switch p.kind {
	case partOne:
		return "?"
	case partRun:
		return "*"
	case partUser:
		return userVariable
	}
	return p.text
}
