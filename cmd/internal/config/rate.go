package config

import (
	"fmt"

	"modmirror/mirror/base/units"
)

// Rate is a flag value in bytes per second, written like 20MB, 512KiB or 200mbit.
type Rate int64

// Set implements pflag.Value.
func (r *Rate) Set(s string) error {
	n, err := units.ParseRate(s)
	if err == nil {
		*r = Rate(n)
	}
	return err
}

// Warnings warns about a rate so low that the unit was probably forgotten.
func (r *Rate) Warnings() []string {
	if *r > 0 && *r < 1000 {
		return []string{fmt.Sprintf("this is %d bytes per second; for megabytes, write %[1]dMB", int64(*r))}
	}
	return nil
}

// Type implements pflag.Value.
func (r *Rate) Type() string { return "bytes" }

// String returns the shortest text that round-trips through Set.
func (r *Rate) String() string { return units.FormatSize(int64(*r)) }

// Bandwidth is a flag value that limits the traffic between zones, in bytes per second. It must be
// at least [MinBandwidth], or 0 for no limit.
type Bandwidth int64

// MinBandwidth is the lowest bandwidth limit allowed, in bytes per second. At lower rates,
// transfers of large zips would time out.
const MinBandwidth = 64 << 10

// Set implements pflag.Value.
func (b *Bandwidth) Set(s string) error {
	n, err := parseBandwidth(s)
	if err == nil {
		*b = Bandwidth(n)
	}
	return err
}

// Type implements pflag.Value.
func (b *Bandwidth) Type() string { return "bandwidth" }

// String implements pflag.Value.
func (b *Bandwidth) String() string { return units.FormatSize(int64(*b)) }

func parseBandwidth(s string) (int64, error) {
	n, err := units.ParseRate(s)
	if n != 0 && n < MinBandwidth {
		return 0, fmt.Errorf("%d bytes per second is too slow; want at least %d (64KiB), or 0 for no limit",
			n, MinBandwidth)
	}
	return n, err
}
