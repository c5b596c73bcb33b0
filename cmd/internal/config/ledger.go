package config

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"modmirror/mirror/base/units"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/ledger"
)

// Ledger has the settings of the ledger and of advisories.
type Ledger struct {
	Keep       Period // 0: no ledger
	Size       Size
	RefusalsTo []string
	VulnDB     string
}

func (s *Ledger) flags(fs *pflag.FlagSet) {
	s.Keep, s.Size = Period(ledger.DefaultKeep), ledger.DefaultSize
	fs.Var(&keepFlag{Period: &s.Keep}, "ledger-keep",
		"how long to remember which client fetched which version; 0: record nothing")
	fs.Var(&s.Size, "ledger-size", "memory for the ledger; when it is full, old rows are dropped")
	fs.StringSliceVar(&s.RefusalsTo, "refusals-to", nil,
		"send refusals to these `URLs`: https://, syslog://, syslog+tcp:// or syslog+tls://")
	fs.StringVar(&s.VulnDB, "vulndb", "",
		"`URL` or file of the Go vulnerability database as a zip, to serve at /vulndb")
}

func (s *Ledger) validate() error {
	if s.Keep > 0 && (s.Size < 1e6 || s.Size > 16e9) {
		return errors.New("--ledger-size must be between 1MB and 16GB")
	}

	for _, target := range s.RefusalsTo {
		if _, err := ledger.NewNotifier(target); err != nil {
			return fmt.Errorf("--refusals-to: %w", err)
		}
	}
	if err := advisory.CheckSource(s.VulnDB); err != nil && s.VulnDB != "" {
		return fmt.Errorf("--vulndb: %w", err)
	}
	return nil
}

// Period is a flag for a duration that is not negative. It prints days: 90d, 12h.
type Period time.Duration

// Set implements [pflag.Value].
func (p *Period) Set(text string) error {
	d, err := units.ParseDuration(text)
	if err != nil {
		return err
	}
	if d < 0 {
		return errors.New("want a duration that is not negative, such as 90d or 12h")
	}
	*p = Period(d)
	return nil
}

// Type implements [pflag.Value].
func (p *Period) Type() string { return "duration" }

// String returns a form that Set reads.
func (p *Period) String() string { return units.FormatDuration(time.Duration(*p)) }

// keepFlag is --ledger-keep. It accepts the unit M, because release 2bacdab did.
type keepFlag struct {
	*Period
	warnings []string
}

var months = lazyRegexp(`^([1-9]|[1-3][0-9]) *[mM]$`)

// Set reads 6M as months, because a ledger of six minutes is useless.
func (k *keepFlag) Set(text string) error {
	text = strings.TrimSpace(text)
	k.warnings = nil

	switch m := months().FindStringSubmatch(text); {
	case m != nil && strings.HasSuffix(text, "M"):
		k.warnings = []string{fmt.Sprintf("%s is read as months; write %smo, or %[2]sm for minutes", text, m[1])}
		text = m[1] + "mo"
	case m != nil:
		k.warnings = []string{fmt.Sprintf("%s means minutes; for months, write %smo", text, m[1])}
	case strings.HasSuffix(text, "M"):
		k.warnings = []string{text + " is read as minutes; write it with a small m"}
	}
	return k.Period.Set(strings.ToLower(text))
}

// Warnings returns the warnings about the last value.
func (k *keepFlag) Warnings() []string { return k.warnings }
