package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"
)

// functionsClient manages and calls the functions of an application.
type functionsClient struct{ transferClient }

// newFunctionsCommand completes cmd with the flags that select an application, and with run. It
// escapes run's error, because the application's code controls parts of error messages.
func newFunctionsCommand(cmd *cobra.Command, run func(c *functionsClient, args []string) error) *cobra.Command {
	c := &functionsClient{}
	c.contentType = "application/json"
	c.addAppFlags(cmd)
	if cmd.Long == "" {
		cmd.Long = cmd.Short + "."
	}
	cmd.Long += "\n\n" + credentialsHelp
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		err := run(c, args)
		if err == nil || errors.Is(err, errReported) {
			return err
		}
		return errors.New(escapeLines(err.Error()))
	}
	return cmd
}

// functionsPath returns the management path of the application's functions, followed by suffix.
func (c *functionsClient) functionsPath(suffix string) string {
	return c.appPath("/functions" + suffix)
}

// exchange sends request as JSON, unless it is nil, and decodes the whole response body into
// response, unless that is nil.
func (c *functionsClient) exchange(ctx context.Context, timeout time.Duration, method, path string, request, response any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var body io.Reader
	if request != nil {
		var text bytes.Buffer
		encoder := json.NewEncoder(&text)
		encoder.SetEscapeHTML(false) // Escapes would count toward the server's size limits.
		if err := encoder.Encode(request); err != nil {
			return err
		}
		body = &text
	}
	resp, err := c.send(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if response == nil {
		response = &struct{}{}
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, 64<<20)).Decode(response); err != nil {
		return fmt.Errorf("decode response from %s: %w", c.url, err)
	}
	return nil
}

// manage calls exchange for a management route below the application's functions.
func (c *functionsClient) manage(ctx context.Context, method, suffix string, request, response any) error {
	return c.exchange(ctx, requestTimeout, method, c.functionsPath(suffix), request, response)
}

// isTransient reports whether repeating a request that failed with err may succeed.
func isTransient(err error) bool {
	if failed, ok := errors.AsType[*requestError](err); ok {
		return failed.status == http.StatusTooManyRequests || failed.status >= http.StatusBadGateway
	}
	return err != nil
}

// waitFor waits for the duration d. It returns false if ctx is canceled first.
func waitFor(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// escapeLine replaces the characters that could control a terminal, break the line or reorder text
// with JSON escapes, and invalid UTF-8 with U+FFFD.
func escapeLine(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp) {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// escapeLines is like escapeLine, but keeps line breaks and expands tabs. It indents all lines but
// the first, so that text cannot imitate the command's own output.
func escapeLines(text string) string {
	lines := strings.Split(strings.ReplaceAll(strings.TrimRight(text, "\n"), "\t", "    "), "\n")
	for i, line := range lines {
		lines[i] = escapeLine(line)
	}
	return strings.Join(lines, "\n    ")
}

// formatMillis formats a time in milliseconds since the epoch in the local time zone.
func formatMillis(ms int64) string { return time.UnixMilli(ms).Format("2006-01-02 15:04:05.000") }
