package rules

import "time"

// Refusals is the part of a centre's rules that a bundle carries if it has no [Rules]. It covers the
// public modules, and the private ones that match Private. It says nothing about other modules.
type Refusals struct {
	Issued   time.Time `json:"issued"` // by the centre's clock, like the time of each refusal
	Private  []string  `json:"private,omitempty"`
	Removals []Refusal `json:"removals,omitempty"`
	Blocks   []Refusal `json:"blocks,omitempty"`
}

// IsEmpty reports whether r refuses nothing.
func (r Refusals) IsEmpty() bool { return len(r.Removals)+len(r.Blocks) == 0 }
