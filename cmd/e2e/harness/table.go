package harness

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
)

// Samples holds the results of repeated runs of one measurement.
type Samples []float64

// Median returns the median, or NaN if there is no sample.
func (s Samples) Median() float64 {
	if len(s) == 0 {
		return math.NaN()
	}
	v := slices.Sorted(slices.Values(s))
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}

// String returns the median. With several samples, it adds the minimum and the maximum.
func (s Samples) String() string {
	switch len(s) {
	case 0:
		return "–"
	case 1:
		return Number(s[0])
	}
	return fmt.Sprintf("%s (%s..%s)", Number(s.Median()), Number(slices.Min(s)), Number(slices.Max(s)))
}

// Number formats f with about three significant digits, but never shortens the integer part.
func Number(f float64) string {
	a := math.Abs(f)
	switch {
	case a >= 100 || f == math.Trunc(f):
		return fmt.Sprintf("%.0f", f)
	case a >= 10:
		return fmt.Sprintf("%.1f", f)
	}
	return fmt.Sprintf("%.2f", f)
}

// Aim is the performance target of a measurement. The zero value means no target.
type Aim struct {
	Text string
	// Met reports whether the target is met, given modmirror's median and its ratio to the
	// baseline's.
	Met func(value, ratio float64) bool
}

// LessThan returns an Aim that is met if the measured value is below x.
func LessThan(x float64) Aim {
	return Aim{Text: "< " + Number(x), Met: func(value, _ float64) bool { return value < x }}
}

// Row is one line of a benchmark table. What names the measurement and its unit. Peer holds the
// baseline's results, and Mirror holds modmirror's.
type Row struct {
	What         string
	Peer, Mirror Samples
	Aim          Aim
}

func (r Row) ratio() float64 { return r.Mirror.Median() / r.Peer.Median() }

// Verdict returns "met" or "**not met**" (bold in Markdown), or "" if the row has no aim.
func (r Row) Verdict() string {
	switch {
	case r.Aim.Met == nil:
		return ""
	case r.Aim.Met(r.Mirror.Median(), r.ratio()):
		return "met"
	}
	return "**not met**"
}

// WriteTable writes rows as a Markdown table. The arguments peer and mirror are the headings of the
// two result columns.
func WriteTable(w io.Writer, peer, mirror string, rows []Row) {
	fmt.Fprintf(w, "| | %s | %s | ratio | aim | |\n", peer, mirror)
	fmt.Fprintln(w, "|---|---:|---:|---:|---:|---|")
	for _, r := range rows {
		ratio := ""
		if len(r.Peer) > 0 && len(r.Mirror) > 0 && r.Peer.Median() != 0 {
			ratio = fmt.Sprintf("%.2f", r.ratio())
		}
		fmt.Fprintf(w, "| %s | %v | %v | %s | %s | %s |\n",
			strings.ReplaceAll(r.What, "|", "/"), r.Peer, r.Mirror, ratio, r.Aim.Text, r.Verdict())
	}
}
