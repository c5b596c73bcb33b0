package names

// MayOverlap reports whether a path may exist that both p and o match. Unlike
// [Pattern.Intersect], it reports true in doubt.
func (p Pattern) MayOverlap(o Pattern) bool {
	for i := range min(len(p.elems), len(o.elems)) {
		a, b := p.elems[i], o.elems[i]
		if !(isGlob(a) && isGlob(b)) && !covers(a, b) && !covers(b, a) && a != anyGit && b != anyGit {
			return false
		}
	}
	return true
}
