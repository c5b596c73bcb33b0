package advisory

import (
	"cmp"

	"golang.org/x/mod/semver"
)

// span is an interval of affected versions.
type span struct {
	from, to  *point // the bounds; the zero point means no bound
	inclusive bool   // the upper bound itself is affected too
	// custom is true if the range comes from the advisory's custom_ranges field. Its versions may
	// not exist in any module proxy.
	custom   bool
	advisory *packedAdvisory
}

func (s *span) contains(p point) bool {
	if s.to.version != "" {
		order := p.compare(*s.to)
		if order > 0 || (order == 0 && !s.inclusive) {
			return false
		}
	}
	return s.from.version == "" || p.compare(*s.from) >= 0
}

// point is a version prepared for fast comparison. Some modules have hundreds of advisories, so
// parsing the version for each comparison would be too slow.
type point struct {
	rank    uint64 // the major, minor and patch numbers, packed into one sortable integer
	version string
}

// pointOf converts a canonical version to a point. The major, minor and patch numbers each take 20
// bits of the rank. If a number overflows, it and the following numbers are set to the maximum.
// Versions that tie as a result are ordered by semver.Compare.
func pointOf(version string) point {
	const bits = 20
	const maxNumber = 1<<bits - 1
	p := point{version: version}
	i := len("v")
	overflow := false

	for range 3 {
		n := uint64(0)
		for ; i < len(version) && '0' <= version[i] && version[i] <= '9'; i++ {
			n = min(n*10+uint64(version[i]-'0'), maxNumber)
		}

		overflow = overflow || n == maxNumber
		if overflow {
			n = maxNumber
		}
		p.rank = p.rank<<bits | n
		i++ // skip the dot
	}
	return p
}

func (p point) compare(q point) int {
	if p.rank != q.rank {
		return cmp.Compare(p.rank, q.rank)
	}
	return semver.Compare(p.version, q.version)
}
