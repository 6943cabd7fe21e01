// Package buildinfo reports the release and the commit of the running program.
package buildinfo

import "runtime/debug"

// Version is the version of Trellis. A release has a version such as 0.1.0, and a development build
// has the next version with the suffix -dev. See docs/contributing/releases.md for the release
// process.
const Version = "0.6.0-dev"

// Commit returns the commit that the program was built from, with the suffix "+changes" if the
// source had uncommitted changes. It returns "unknown" if the build did not record a commit, as in
// tests.
func Commit() string {
	info, ok := debug.ReadBuildInfo()
	commit, changes := "unknown", ""
	if !ok {
		return commit
	}
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = s.Value
		case s.Key == "vcs.modified" && s.Value == "true":
			changes = "+changes"
		}
	}
	return commit + changes
}
