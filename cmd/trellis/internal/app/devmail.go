package app

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"mime/multipart"
	"mime/quotedprintable"
	"net/mail"
	"os"
	"path/filepath"
	"strings"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

// followEmails returns a function that prints the emails that are added to a spool directory from
// now on, until ctx is canceled.
func followEmails(ctx context.Context, dir string, out io.Writer) func() {
	seen := map[string]bool{}
	unseen := func() (paths []string) {
		names, _ := fs.Glob(os.DirFS(dir), "*.eml") // The pattern is valid.
		for _, name := range names {
			if !seen[name] {
				seen[name], paths = true, append(paths, filepath.Join(dir, name))
			}
		}
		return paths
	}
	unseen()
	return func() {
		for waitFor(ctx, watchInterval) {
			for _, path := range unseen() {
				text, err := describeEmail(path)
				if err != nil {
					text = fmt.Sprintf("error: read email %s: %v", path, err)
				}
				fmt.Fprintln(out, client.EscapeLines(text))
			}
		}
	}
}

// describeEmail returns the recipient, the subject and the first part of a spooled email.
func describeEmail(path string) (string, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	message, err := mail.ReadMessage(bytes.NewReader(raw))
	if err != nil {
		return "", err
	}
	var body io.Reader = quotedprintable.NewReader(message.Body)
	if _, params, _ := mime.ParseMediaType(message.Header.Get("Content-Type")); params["boundary"] != "" {
		if body, err = multipart.NewReader(message.Body, params["boundary"]).NextPart(); err != nil {
			return "", err
		}
	}
	heading, err := new(mime.WordDecoder).DecodeHeader("Email to " + message.Header.Get("To") + ": " + message.Header.Get("Subject"))
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(body)
	return heading + "\n" + strings.ReplaceAll(string(text), "\r\n", "\n"), err
}
