package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
)

// restrictPermissions sets the mode of a data directory to 0700 if other users of the machine can
// access it. Mode 0750 is left unchanged, so that an operator can grant read access to the group.
//
// The mode is changed only if the directory is empty or contains a store. For any other directory
// with unsafe permissions, such as /tmp, restrictPermissions returns an error.
func restrictPermissions(fsys FS, dir string, log *slog.Logger) error {
	if runtime.GOOS == "windows" { // Windows does not use Unix permission bits.
		return nil
	}
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}
	if isPrivate(info) {
		return nil
	}
	names, err := listContents(fsys, dir)
	if err != nil {
		return err
	}
	if len(names) == 0 || slices.Contains(names, identityName) {
		if err = os.Chmod(dir, 0o700); err == nil {
			updated, err := os.Stat(dir)
			if err != nil {
				return err
			}
			if isPrivate(updated) { // Some file systems silently ignore chmod.
				log.Warn("data directory was accessible to other users; restricted its permissions", "dir", dir, "was", info.Mode().Perm().String(), "is", updated.Mode().Perm().String())
				return nil
			}
		}
	}
	return errors.Join(fmt.Errorf("directory is accessible to other users (mode %04o); run chmod 700 on it or use a new subdirectory such as %s",
		info.Mode().Perm(), filepath.Join(dir, "trellis")), err)
}

// isPrivate reports whether dir is writable only by its owner and readable only by its owner and
// group.
func isPrivate(dir fs.FileInfo) bool { return dir.Mode().Perm()&0o027 == 0 }

// listContents returns the names in a directory. It omits lost+found, which exists on a newly
// formatted volume.
func listContents(fs FS, dir string) ([]string, error) {
	names, err := fs.List(dir)
	return slices.DeleteFunc(names, func(name string) bool { return name == "lost+found" }), err
}

// Erase deletes the store in a directory, which must be closed, and keeps the directory, which may
// be a mount point. If Erase is interrupted, any unfinished work still prevents the store from
// opening.
func Erase(fs FS, dir string) error {
	names, err := listContents(fs, dir)
	for _, name := range names {
		if name != unfinishedName {
			err = errors.Join(err, fs.RemoveAll(fs.PathJoin(dir, name)))
		}
	}
	if err != nil {
		return err
	}
	return fs.RemoveAll(fs.PathJoin(dir, unfinishedName))
}
