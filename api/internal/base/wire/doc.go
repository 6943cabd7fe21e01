// Package wire parses requests and writes responses in the format that Usergrid clients expect. It
// handles response envelopes, error mapping, query and body parameters, content type detection,
// JSONP and CORS.
//
// A handler receives a [Request] and returns a [Response] or an error. It does not map errors to
// status codes or use fasthttp types. Strings and bodies obtained from a Request are copies that
// the handler may retain. The Request and Response themselves are valid only until the response is
// written.
//
// Routing, authentication and logging are implemented in package api.
package wire
