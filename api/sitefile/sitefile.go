// Package sitefile decides which files of a build belong to a static site. The server applies the
// decision to every archive. The command line also applies it, so that it uploads no secrets.
package sitefile

import (
	"regexp"
	"strings"
)

var (
	// neverPublic matches hidden names that contain secrets or metadata, whatever their extension.
	neverPublic = regexp.MustCompile(`(?i)/\.(env|_|(git|hg|svn)/)`)
	// builtAsset matches the types of files that bundlers emit.
	builtAsset = regexp.MustCompile(`\.((m?js|css)(\.map)?|html|wasm|svg|png|jpe?g|gif|webp|avif|ico|woff2?|[ot]tf)$`)
)

// IsHidden reports whether a slash-separated path within a site must not be published. The path of
// a directory must end with a slash; the result is then true if all of its files are hidden.
//
// Names that start with a dot are hidden, except for .well-known and for built assets below a
// visible directory, because bundlers emit paths such as assets/node_modules/.pnpm/icons/a.ttf.
func IsHidden(name string) bool {
	name = strings.ReplaceAll("/"+name, "/.well-known/", "/well-known/")
	if !strings.Contains(name, "/.") {
		return false
	}
	return name[1] == '.' || neverPublic.MatchString(name) || (!strings.HasSuffix(name, "/") && !builtAsset.MatchString(name))
}
