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

// Ledger holds the settings for the download ledger, the audit log and vulnerability advisories.
type Ledger struct {
	Keep       Period // retention period; 0 disables the ledger
	Size       Size
	RefusalsTo []string
	VulnDB     string
	AuditKeep  Period // 0 means that audit entries never expire
}

func (s *Ledger) flags(fs *pflag.FlagSet) {
	s.Keep = Period(ledger.DefaultKeep)
	s.Size = ledger.DefaultSize
	fs.Var(&keepFlag{Period: &s.Keep}, "ledger-keep",
		"how long to remember which client fetched which version; 0: record nothing")
	fs.Var(&s.Size, "ledger-size", "memory for the ledger; when it is full, the longest lists of clients are shortened")
	fs.StringSliceVar(&s.RefusalsTo, "refusals-to", nil,
		"send refusals to these `URLs`: https://, syslog://, syslog+tcp:// or syslog+tls://")
	fs.StringVar(&s.VulnDB, "vulndb", "",
		"`URL` or file of the Go vulnerability database as a zip, to serve at /vulndb")

	s.AuditKeep = Period(400 * 24 * time.Hour)
	fs.Var(&s.AuditKeep, "audit-keep", "how long to keep entries of the audit log, at least 30d; 0: no age limit")
}

func (s *Ledger) validate() error {
	if s.Keep > 0 && (s.Size < 1e6 || s.Size > 16e9) {
		return errors.New("--ledger-size must be between 1MB and 16GB")
	}
	if s.AuditKeep > 0 && s.AuditKeep < Period(30*24*time.Hour) {
		return errors.New("--audit-keep must be at least 30d, or 0 for no age limit; for months, write a value such as 18mo")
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

// Period is a flag value for a non-negative duration. A whole number of days is printed with the
// unit d, such as "90d".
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

// String implements [pflag.Value].
func (p *Period) String() string { return units.FormatDuration(time.Duration(*p)) }

// keepFlag is the value of --ledger-keep. Unlike [Period], it accepts the ambiguous unit M (months
// or minutes), because configuration files in use have it.
type keepFlag struct {
	*Period
	warnings []string
}

var months = LazyRegexp(`^([1-9]|[1-3][0-9]) *[mM]$`)

// Set implements [pflag.Value]. The unit M could mean months or minutes. Set reads 1M to 39M as
// months, because an operator is unlikely to want the ledger kept for only a few minutes.
func (k *keepFlag) Set(text string) error {
	text = strings.TrimSpace(text)
	k.warnings = nil

	m := months().FindStringSubmatch(text)
	switch {
	case m != nil && strings.HasSuffix(text, "M"):
		k.warnings = []string{fmt.Sprintf("%s is read as months; write %smo, or %[2]sm for minutes", text, m[1])}
		text = m[1] + "mo"
	case m != nil:
		k.warnings = []string{fmt.Sprintf("%s means minutes; for months, write %smo", text, m[1])}
	case strings.HasSuffix(text, "M"):
		k.warnings = []string{text + " is read as minutes; write it with a lowercase m"}
	}
	return k.Period.Set(strings.ToLower(text))
}

// Warnings returns any warnings from the most recent call to Set.
func (k *keepFlag) Warnings() []string { return k.warnings }
