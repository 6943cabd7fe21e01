package sandbox

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/nlnwa/whatwg-url/url"

	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox/intl"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox/webcrypto"
)

const (
	maxURLBytes     = 16 << 10
	maxMessageBytes = 4 << 10
	truncatedMarker = "[console output truncated]"
)

// builtin serves the operations of the prelude, whose names start with "$". Bytes are encoded in
// base64, and a name may have a parameter after a colon.
func (r *Run) builtin(op, payload string) (string, error) {
	if err := r.Check(); err != nil {
		return "", err
	}
	name, parameter, _ := strings.Cut(op, ":")
	switch name {
	case "$loaded":
		r.loading = false
		return "", nil
	case "$mentions":
		if len(payload) <= maxNameBytes && strings.Contains(r.code, payload) {
			return "yes", nil
		}
		return "", nil
	case "$throw":
		stack, message, _ := strings.Cut(payload, "\x00")
		return "", &Exception{Message: truncate(message, maxMessageBytes), Stack: strings.TrimRight(r.MapStack(stack), "\n")}
	case "$console":
		return r.console(parameter, payload)
	case "$defer":
		if r.image == nil {
			return "", &randomnessError{truncate(strings.TrimRight(r.MapStack(payload), "\n"), 512)}
		}
	case "$random":
		n, err := strconv.ParseUint(payload, 10, 32)
		if err != nil || n > 65536 {
			return "", ThrowError("the array must be at most 65536 bytes")
		}
		b := make([]byte, n)
		_, _ = rand.Read(b) // Read never fails.
		return base64.StdEncoding.EncodeToString(b), nil
	case "$origin":
		return strconv.FormatInt(r.created.UnixMilli(), 10), nil
	case "$elapsed":
		// Round up, because packages such as lru-cache take 0 for a missing time.
		return strconv.FormatInt(time.Since(r.created).Milliseconds()+1, 10), nil
	case "$compress":
		return r.convert(compress, parameter, payload)
	case "$decompress":
		return r.convert(decompress, parameter, payload)
	case "$multipart":
		return r.parseMultipart(payload)
	case "$encoding":
		return encodingName(payload)
	case "$transcode":
		return r.transcode(parameter, payload)
	case "$encode":
		return base64.StdEncoding.EncodeToString([]byte(payload)), nil
	case "$decode":
		b, err := base64.StdEncoding.DecodeString(payload)
		if err != nil || (parameter == "fatal" && !utf8.Valid(b)) {
			return "", ThrowError("The encoded data was not valid for encoding utf-8")
		}
		return decodeUTF8(b), nil
	case "$crypto":
		if parameter == "generate" && r.loading {
			return "", ThrowError("generateKey is not allowed in top-level code, because the key would not persist; call it in a handler, or import a secret")
		}
		return catchable(webcrypto.Do(parameter, payload, func() { abortOn(r.Check()) }))
	case "$intl":
		return catchable(intl.Do(parameter, payload))
	case "$url":
		return parseURL(parameter, payload)
	}
	return "", fmt.Errorf("%w: unknown operation %q", ErrMisuse, op)
}

// console delivers one message. It returns "full" once further output would be discarded.
func (r *Run) console(level, text string) (string, error) {
	switch level {
	case "debug", "log", "info", "warn", "error", "unhandled":
	default:
		return "", fmt.Errorf("%w: unknown console level %q", ErrMisuse, level)
	}
	if r.options.Console == nil || r.logged > MaxConsoleBytes {
		return "full", nil
	}
	const overhead = 16 // bounds the number of empty messages
	remaining := MaxConsoleBytes - r.logged
	tooLong := len(text) > MaxConsoleBytes
	text = r.MapStack(text)
	r.logged += len(text) + overhead
	if remaining > 0 {
		r.options.Console(level, truncate(text, remaining))
	}
	if tooLong || r.logged > MaxConsoleBytes {
		r.logged = MaxConsoleBytes + 1
		r.options.Console("warn", truncatedMarker)
	}
	return "", nil
}

// truncate returns a copy of at most n bytes of s, which does not keep a large s in memory.
func truncate(s string, n int) string {
	return strings.Clone(strings.ToValidUTF8(s[:min(n, len(s))], ""))
}

// decodeUTF8 replaces each maximal prefix of a valid sequence with one U+FFFD, as browsers do.
func decodeUTF8(b []byte) string {
	if utf8.Valid(b) {
		return string(b)
	}
	var s strings.Builder
	for len(b) > 0 {
		c, n := utf8.DecodeRune(b)
		if c == utf8.RuneError && n == 1 {
			for n < len(b) && !utf8.FullRune(b[:n+1]) {
				n++
			}
		}
		s.WriteRune(c)
		b = b[n:]
	}
	return s.String()
}

// catchable converts the error of an operation to an exception in the guest.
func catchable(result string, err error) (string, error) {
	if err != nil {
		return "", ThrowError(err.Error())
	}
	return result, nil
}

var urlSetters = map[string]func(*url.Url, string){
	"protocol": (*url.Url).SetProtocol, "username": (*url.Url).SetUsername, "password": (*url.Url).SetPassword,
	"host": (*url.Url).SetHost, "hostname": (*url.Url).SetHostname, "port": (*url.Url).SetPort,
	"pathname": (*url.Url).SetPathname, "search": (*url.Url).SetSearch, "hash": (*url.Url).SetHash,
}

// parseURL returns the components of a URL as JSON. The payload is [url] or [url, value]. The value
// is assigned to the named component, or is resolved against the URL if there is no such component.
func parseURL(component, payload string) (string, error) {
	if len(payload) > maxURLBytes {
		return "", ThrowError(fmt.Sprintf("Invalid URL: a URL must be at most %d bytes", maxURLBytes))
	}
	var args []string
	if json.Unmarshal([]byte(payload), &args) != nil || len(args) == 0 {
		return "", fmt.Errorf("%w: malformed URL request", ErrMisuse)
	}
	u, err := url.Parse(args[0])
	if err != nil {
		return "", ThrowError("Invalid URL")
	}
	if len(args) > 1 {
		if set := urlSetters[component]; set != nil {
			set(u, args[1])
		} else {
			u, err = u.Parse(args[1])
			if err != nil {
				return "", ThrowError("Invalid URL")
			}
		}
	}
	result, err := json.Marshal(map[string]string{
		"href": u.Href(false), "protocol": u.Protocol(), "username": u.Username(), "password": u.Password(), "host": u.Host(),
		"hostname": u.Hostname(), "port": u.Port(), "pathname": u.Pathname(), "search": u.Search(), "hash": u.Hash(),
	})
	return string(result), err
}
