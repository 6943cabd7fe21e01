package main

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// privateKey matches the start of a private key in a PEM file or in a JSON file with credentials.
var privateKey = regexp.MustCompile(`(?m)(^|"private_key": *")-----BEGIN [A-Z ]*PRIVATE KEY( BLOCK)?-----(\r?\n|\\n)`)

// keySearchBytes is the number of bytes at the start of each file in which to search for a key.
const keySearchBytes = 16 << 10

// isHidden reports whether a slash-separated path within a site has a segment that starts with a
// dot, other than a leading .well-known.
func isHidden(name string) bool {
	return strings.Contains("/"+strings.TrimPrefix(name+"/", ".well-known/"), "/.")
}

// writeSiteArchive writes the files in dir to w as a compressed tar archive. It omits hidden files
// and reports them to skipped. It fails if a file looks like a private key, or if a symbolic link
// leads anywhere but to a visible file in dir.
func writeSiteArchive(w io.Writer, dir string, skipped func(name string)) error {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w; build the front end first, and deploy its output directory", err)
	}
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // The directory is only read.
	if _, err := root.Lstat("node_modules"); err == nil {
		return fmt.Errorf("%s contains node_modules, so it is a project rather than a built site; deploy the output directory, such as dist", dir)
	}
	compressed, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // NewWriterLevel fails only for an invalid level.
	archive := tar.NewWriter(compressed)
	err = fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case name != "." && isHidden(name):
			if skipped(name); entry.IsDir() {
				return fs.SkipDir
			}
			return nil
		case err != nil || entry.IsDir():
			return err
		}
		if err := addSiteFile(archive, root, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	return errors.Join(archive.Close(), compressed.Close())
}

func addSiteFile(archive *tar.Writer, root *os.Root, name string) error {
	source, err := filepath.EvalSymlinks(filepath.Join(root.Name(), filepath.FromSlash(name)))
	if err == nil {
		source, err = filepath.Rel(root.Name(), source)
	}
	if err != nil {
		return err
	}
	if !filepath.IsLocal(source) || isHidden(filepath.ToSlash(source)) {
		return errors.New("symbolic link must lead to a visible file inside the directory")
	}
	info, err := root.Stat(source)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return errors.New("must be a regular file, or a symbolic link to one")
	}
	f, err := root.Open(source)
	if err != nil {
		return err
	}
	defer f.Close()
	head, err := io.ReadAll(io.LimitReader(f, keySearchBytes))
	if err != nil {
		return err
	}
	if privateKey.Match(head) {
		return errors.New("contains a private key, which would become public; remove the file")
	}
	if err := archive.WriteHeader(&tar.Header{Name: name, Size: info.Size(), Mode: 0o644}); err != nil {
		return err
	}
	if _, err := archive.Write(head); err != nil {
		return err
	}
	_, err = io.Copy(archive, f)
	return err
}
