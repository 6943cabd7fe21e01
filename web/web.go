// Package web embeds the browser code of the admin portal and the documentation site. Browsers load
// these files unmodified, so building the server requires only Go.
//
// The directory portal/lib contains Preact, htm, CodeMirror and Lucide icons, and docs/lib contains
// highlight.js, MiniSearch and RapiDoc, each with their licenses. "make portal" builds them from
// their npm releases. "make client" adds the portal's passkey prompt.
package web

import "embed"

// Files holds the directories portal and docs.
//
//go:embed portal docs
var Files embed.FS
