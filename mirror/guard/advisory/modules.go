package advisory

import "modmirror/mirror/artifact/names"

// Names reports whether a feed has an advisory about any version of a module.
func (s *Feeds) Names(source, path string) bool { return s.Index(source).Names(path) }

// Names reports whether x has an advisory about any version of a module.
func (x *Index) Names(path string) bool {
	return x != nil && len(x.spans[names.Canonical(path)]) > 0
}
