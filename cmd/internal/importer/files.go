package importer

import (
	"archive/zip"
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// File is an input file or an entry of a zip archive. It can be opened more than once.
type File struct {
	Name       string
	IsArgument bool // whether the command line names the file itself
	// OpenRaw opens the file without decompressing it. Use it for uploads, which may have any
	// format.
	OpenRaw func() (io.ReadCloser, error)
}

// Files is the set of input files of an import.
type Files struct {
	List []File
	zips []io.Closer
}

// Close closes the zip archives that [Find] opened.
func (f *Files) Close() error {
	var errs []error
	for _, z := range f.zips {
		errs = append(errs, z.Close())
	}
	return errors.Join(errs...)
}

// Find expands the command-line arguments of an import to a list of files. A directory expands to
// all files below it, except those whose names start with a dot. A zip archive expands to its
// entries only if it is itself an argument, because uploads such as .docx files are also zip
// archives. The caller must close the result.
func Find(args []string) (*Files, error) {
	f := &Files{}
	for _, arg := range args {
		before := len(f.List)
		err := f.walk(arg, nil)
		if err != nil {
			return nil, errors.Join(err, f.Close())
		}
		if len(f.List) == before {
			return nil, errors.Join(fmt.Errorf("no files found in %s", arg), f.Close())
		}
	}
	return f, nil
}

// walk adds the file or directory at path, following symbolic links. The parents argument lists the
// directories through which path was reached, and is empty for a command-line argument.
func (f *Files) walk(path string, parents []fs.FileInfo) error {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return err
	case !info.IsDir() && !info.Mode().IsRegular():
		// The input is read more than once, and a pipe would appear to be empty the second time.
		return fmt.Errorf("%s must be a regular file or a directory", path)
	case !info.IsDir():
		if err := f.add(path, len(parents) == 0); err != nil {
			return fmt.Errorf("read %s: %w", path, err)
		}
		return nil
	case slices.ContainsFunc(parents, func(parent fs.FileInfo) bool { return os.SameFile(parent, info) }):
		return nil // Skip a symbolic link that forms a cycle.
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	parents = append(parents, info)
	for _, entry := range entries {
		if isIgnored(entry.Name()) {
			continue
		}
		if err := f.walk(filepath.Join(path, entry.Name()), parents); err != nil {
			return err
		}
	}
	return nil
}

// add adds a file. If the file is both an argument and a zip archive, it adds the archive's files
// instead.
func (f *Files) add(path string, isArgument bool) error {
	unzip := false
	if isArgument {
		in, err := os.Open(path)
		if err != nil {
			return err
		}
		magic, err := io.ReadAll(io.LimitReader(in, 4))
		if err = errors.Join(err, in.Close()); err != nil {
			return err
		}
		unzip = string(magic) == "PK\x03\x04"
	}
	if !unzip {
		f.List = append(f.List, File{Name: path, IsArgument: isArgument, OpenRaw: func() (io.ReadCloser, error) { return os.Open(path) }})
		return nil
	}
	z, err := zip.OpenReader(path)
	if err != nil {
		return err
	}
	f.zips = append(f.zips, z)
	for _, entry := range z.File {
		name := strings.ReplaceAll(entry.Name, `\`, "/") // Some Windows tools write backslashes.
		if !strings.HasSuffix(name, "/") && !slices.ContainsFunc(strings.Split(name, "/"), isIgnored) {
			f.List = append(f.List, File{Name: path + "/" + name, OpenRaw: entry.Open})
		}
	}
	return nil
}

// isIgnored reports whether a file or directory belongs to the operating system or to a tool.
func isIgnored(name string) bool {
	return (strings.HasPrefix(name, ".") && name != "." && name != "..") || name == "__MACOSX" || name == "lost+found"
}

// Open opens the file for reading, and decompresses it if it is compressed with gzip.
func (f File) Open() (io.ReadCloser, error) {
	in, err := f.OpenRaw()
	if err != nil {
		return nil, err
	}
	buffered := bufio.NewReaderSize(in, 64<<10)
	magic, err := buffered.Peek(3)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, errors.Join(err, in.Close())
	}
	var contents io.Reader = buffered
	if string(magic) == "\x1f\x8b\x08" {
		if contents, err = gzip.NewReader(buffered); err != nil {
			return nil, errors.Join(err, in.Close())
		}
	}
	return struct {
		io.Reader
		io.Closer
	}{contents, in}, nil
}
