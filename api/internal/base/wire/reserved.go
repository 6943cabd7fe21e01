package wire

import (
	"slices"
	"strings"
)

// reservedNames lists the first path segments that the API uses or may use in the future. An
// organization cannot have one of these names, because its applications would be unreachable.
// A route with any other first segment fails at startup. The list is not derived from the routes,
// because it must not depend on a node's settings, and a new name can hide an organization.
var reservedNames = []string{
	"a", "applications", "apps", "o", "organizations", "orgs", "management", "system",
	"status", "lb-status", "metrics", "testproperties",
	"docs", "llms.txt", "openapi.json", "client.js", "client.js.map", "client.d.ts", "client.tgz", "offline.js", "offline.js.map", "push-worker.js", "portal", "mcp",
	"resources.json", "applications.json", "management.json", "favicon.ico", "robots.txt", ".well-known", "css", "js", "images",
}

// Reserved reports whether name is a reserved first path segment and therefore cannot be an
// organization name. The comparison ignores case.
func Reserved(name string) bool { return slices.Contains(reservedNames, strings.ToLower(name)) }
