package app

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
	"slices"

	"github.com/trellisdb/trellis/api/sitefile"
)

// privateKey matches the start of a private key in a PEM file or in a JSON file with credentials.
var privateKey = regexp.MustCompile(`(?m)(^|"private_key": *")-----BEGIN [A-Z ]*PRIVATE KEY( BLOCK)?-----(\r?\n|\\n)`)

// keySearchBytes is the number of bytes at the start of each file in which to search for a key.
const keySearchBytes = 16 << 10

// maxSiteEntries limits the files and directories to visit, which symbolic links can multiply.
const maxSiteEntries = 100_000

// writeSiteArchive writes the files in dir to w as a compressed tar archive. It omits hidden files
// and reports them to skipped. It fails if a file looks like a private key, or if a symbolic link
// points to anything but a visible file or directory in dir.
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
	exists := func(name string) bool { _, err := root.Lstat(name); return err == nil }
	if exists("node_modules") && exists("package.json") {
		return fmt.Errorf("%s contains package.json and node_modules, so it is a project rather than a built site; deploy the output directory, such as dist", dir)
	}
	compressed, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // NewWriterLevel fails only for an invalid level.
	a := siteArchiver{archive: tar.NewWriter(compressed), root: root, skipped: skipped}
	if err := a.addDirectory("", []string{"."}); err != nil {
		return err
	}
	return errors.Join(a.archive.Close(), compressed.Close())
}

// siteArchiver copies a directory to an archive, and replaces symbolic links with their targets.
type siteArchiver struct {
	archive *tar.Writer
	root    *os.Root
	skipped func(name string)
	entries int
}

// addDirectory adds a directory under a prefix that is empty or ends with a slash. The elements of
// sources are the resolved paths of the directory's ancestors, followed by its own.
func (a *siteArchiver) addDirectory(prefix string, sources []string) error {
	entries, err := fs.ReadDir(a.root.FS(), sources[len(sources)-1])
	if err != nil {
		return err
	}
	a.entries += len(entries)
	if a.entries > maxSiteEntries {
		return fmt.Errorf("site exceeds %d files and directories; deploy only the output directory", maxSiteEntries)
	}
	for _, entry := range entries {
		name, slash := prefix+entry.Name(), ""
		source, info, err := a.resolve(name)
		if err == nil && info.IsDir() {
			slash = "/"
		}
		switch {
		case sitefile.IsHidden(name + slash):
			a.skipped(name)
			continue
		case err != nil:
		case slices.Contains(sources, source):
			err = errors.New("symbolic link forms a cycle; remove it")
		case sitefile.IsHidden(source + slash):
			err = errSiteLink
		case info.IsDir():
			if err := a.addDirectory(name+slash, append(sources, source)); err != nil {
				return err
			}
		default:
			err = a.addFile(name, source, info)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

var errSiteLink = errors.New("symbolic link must point to a visible file or directory inside the site; replace it with a copy")

// resolve follows the symbolic links in name, and returns a slash-separated path within the root.
func (a *siteArchiver) resolve(name string) (string, fs.FileInfo, error) {
	source, err := filepath.EvalSymlinks(filepath.Join(a.root.Name(), filepath.FromSlash(name)))
	if err == nil {
		source, err = filepath.Rel(a.root.Name(), source)
	}
	if errors.Is(err, fs.ErrNotExist) || (err == nil && !filepath.IsLocal(source)) {
		err = errSiteLink
	}
	if err != nil {
		return "", nil, err
	}
	info, err := a.root.Stat(source)
	return filepath.ToSlash(source), info, err
}

func (a *siteArchiver) addFile(name, source string, info fs.FileInfo) error {
	if !info.Mode().IsRegular() {
		return errors.New("must be a regular file, or a symbolic link to one")
	}
	f, err := a.root.Open(source)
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
	if err := a.archive.WriteHeader(&tar.Header{Name: name, Size: info.Size(), Mode: 0o644}); err != nil {
		return err
	}
	if _, err := a.archive.Write(head); err != nil {
		return err
	}
	_, err = io.Copy(a.archive, f)
	return err
}
