package wire

import (
	"bytes"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/valyala/fasthttp"
)

const (
	// FunctionsWord is the path segment under an application that precedes a function's name.
	FunctionsWord = "_functions"
	// NestedHeader marks a request of ctx.client. It only restricts a request, so it needs no
	// authentication.
	NestedHeader = "X-Trellis-Nested"
	// MaxActionTime is the limit on the elapsed time of an action or an endpoint.
	MaxActionTime = 5 * time.Minute
)

// MayCallFunction reports whether a path may name a function. The result can be a false positive,
// because the application has not been resolved yet.
func MayCallFunction(segments []string) bool {
	return len(segments) > 2 && slices.ContainsFunc(segments[1:len(segments)-1], IsFunctionsWord)
}

// IsFunctionsWord reports whether the router treats a path segment as [FunctionsWord]. The router
// converts segments to lowercase, which differs from case folding for letters such as U+0130.
func IsFunctionsWord(segment string) bool {
	return strings.HasPrefix(segment, "_") && strings.ToLower(segment) == FunctionsWord
}

// IsNested reports whether a function made the request, through ctx.app or ctx.client.
func (r *Request) IsNested() bool { return !r.ActionOf.IsZero() || len(peek(r.fh, NestedHeader)) > 0 }

// DecodeParam decodes the valid escapes of a query parameter, and keeps the invalid ones.
func DecodeParam(text string) string { return string(fasthttp.AppendUnquotedArg(nil, []byte(text))) }

// Verb returns the method exactly as the client sent it.
func (r *Request) Verb() string { return string(r.fh.Method()) }

// RawQuery returns the query string exactly as the client sent it.
func (r *Request) RawQuery() string { return r.rawQuery }

// Headers iterates over the names and values of the request headers, which the caller must not
// retain. A site gets its cookies exactly as the client sent them, although fasthttp drops or
// changes those that contain quotes.
func (r *Request) Headers() iter.Seq2[[]byte, []byte] {
	h := &r.fh.Request.Header
	if !r.site {
		return h.All()
	}
	return func(yield func(name, value []byte) bool) {
		var cookies [][]byte
		for line := range bytes.Lines(h.RawHeaders()) {
			if name, value, _ := bytes.Cut(line, []byte(":")); bytes.EqualFold(name, []byte("Cookie")) {
				cookies = append(cookies, bytes.TrimSpace(value))
			}
		}
		for name, value := range h.All() {
			if string(name) != "Cookie" && !yield(name, value) {
				return
			}
		}
		if cookies != nil {
			yield([]byte("Cookie"), bytes.Join(cookies, []byte("; ")))
		}
	}
}

// AllowLong extends the request's deadline by [MaxActionTime], once.
func (r *Request) AllowLong() {
	if !r.long {
		r.long = true
		r.scope.extend(MaxActionTime)
	}
}

// Long reports whether [Request.AllowLong] has been called.
func (r *Request) Long() bool { return r.long }

// parkedBytes is the charge that a parked request gets regardless of its share.
const parkedBytes = 4 << 10

// Park prepares the request to wait for an action. It extends the deadline, takes a slot in
// Limits.Streams, and replaces the charges for the body and the reads with one of size bytes. The
// slots keep waiting requests from occupying all connections. The caller must call release.
func (r *Request) Park(size int) (release func(), err error) {
	streams, client := r.limits.Streams, r.client()
	if !streams.Take(client, 1) {
		return nil, overloaded("long-running requests")
	}
	// Waiting for memory here could take the permits that the running actions need to finish.
	covered := min(size, max(r.Budget().Used(), parkedBytes))
	if !r.Budget().TryCharge(size - covered) {
		streams.Release(client, 1)
		return nil, overloaded("long-running requests")
	}
	r.Budget().Overdraw(covered)
	r.releaseBody()
	r.scope.reads.Release()
	r.budget.permit.Leave() // The action's own requests need slots.
	r.AllowLong()
	return func() { streams.Release(client, 1) }, nil
}

// BodyMemory returns the bytes that the request keeps for its body, including a parsed form.
func (r *Request) BodyMemory() int {
	if r.body.kind == FormBody {
		return cap(r.body.raw) + 2*len(r.body.content)
	}
	return cap(r.body.raw)
}

// DisableJSONP turns off JSONP for the response, even if the request has a callback parameter.
func (r *Request) DisableJSONP() { r.callback = "" }

// AllowCaching undoes [Request.NoStore].
func (r *Request) AllowCaching() { r.noStore = false }
