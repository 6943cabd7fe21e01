package storage

import "bytes"

// Seeker is a [Reader] for many keys of one range. If each is next to the previous one, it is
// several times faster than its view. It does not fill the row cache.
// It is not safe for concurrent use.
type Seeker struct {
	*View
	lower, upper []byte
	iter         *Iterator
	isPositioned bool
}

// Seeker returns a reader that is fast for keys in [lower, upper). The caller must close it before
// the view.
func (v *View) Seeker(lower, upper []byte) (*Seeker, error) {
	iter, err := v.Scan(lower, upper)
	if err != nil {
		return nil, err
	}
	return &Seeker{View: v, lower: lower, upper: upper, iter: iter}, nil
}

// Get implements [Reader].
func (s *Seeker) Get(dst, key []byte) ([]byte, bool, error) {
	if bytes.Compare(key, s.lower) < 0 || bytes.Compare(key, s.upper) >= 0 {
		return s.View.Get(dst, key)
	}
	found := s.moveTo(key)
	if found {
		dst = append(dst, s.iter.Value()...)
	}
	return dst, found, s.iter.Err()
}

// moveTo positions the iterator at key, and reports whether the key exists.
func (s *Seeker) moveTo(key []byte) bool {
	if s.isPositioned {
		switch bytes.Compare(key, s.iter.Key()) {
		case -1:
			s.isPositioned = s.iter.Prev()
		case 1:
			s.isPositioned = s.iter.Next()
		}
	}
	if !s.isAt(key) {
		s.isPositioned = s.iter.SeekGE(key)
	}
	return s.isAt(key)
}

func (s *Seeker) isAt(key []byte) bool { return s.isPositioned && bytes.Equal(s.iter.Key(), key) }

// Close releases the seeker, but not its view.
func (s *Seeker) Close() error { return s.iter.Close() }
