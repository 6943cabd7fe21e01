// Package sdk embeds the JavaScript and TypeScript client library, so that the server and the
// command line always provide the version that matches them.
//
// The .js, .js.map and .d.ts files are generated from src by "make client". They are committed so
// that building the server requires only Go.
package sdk

import "embed"

// Files holds the contents of the npm package. It must match "files" in package.json.
//
//go:embed package.json README.md LICENSE client.js client.js.map client.d.ts react.js react.js.map react.d.ts
//go:embed offline.js offline.js.map offline.d.ts push-worker.js
var Files embed.FS
