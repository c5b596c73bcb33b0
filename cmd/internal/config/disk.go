package config

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/units"
)

// Garbage holds the garbage collection settings. The grace period for unreferenced blobs is not
// configurable, because other nodes assume that this node keeps a new blob for that long.
type Garbage struct {
	Every     time.Duration
	TrashKeep time.Duration
}

func (c *Garbage) flags(fs *pflag.FlagSet) {
	fs.DurationVar(&c.Every, "gc-every", 6*time.Hour,
		"how often unreferenced blobs are collected; 0: only on modmirror gc")
	fs.DurationVar(&c.TrashKeep, "trash-keep", 7*24*time.Hour,
		"how long collected blobs stay in the trash, unless the disk is low; if unset, at least --bucket-keep")
}

// extendTrashKeep raises an unset --trash-keep to --bucket-keep, because a restore to an earlier
// time needs the zips that were removed since.
func extendTrashKeep(fs *pflag.FlagSet) error {
	trash, window, bucket := fs.Lookup("trash-keep"), fs.Lookup("bucket-keep"), fs.Lookup("bucket")
	if trash == nil || window == nil || bucket == nil {
		return nil
	}
	if Source(trash) != FromDefault || bucket.Value.String() == "" {
		return nil
	}

	trashKeep, trashErr := fs.GetDuration(trash.Name)
	bucketKeep, bucketErr := fs.GetDuration(window.Name)
	if err := errors.Join(trashErr, bucketErr); err != nil {
		return err
	}
	if bucketKeep <= trashKeep {
		return nil
	}

	SetSource(trash, window.Name)
	return trash.Value.Set(bucketKeep.String())
}

func (c *Garbage) validate() error {
	if c.Every < 0 || c.TrashKeep < 0 {
		return Errorf("--gc-every and --trash-keep must not be negative")
	}
	return nil
}

// defaultScrubLimit is the rate at which the background scrub reads stored data, in bytes per
// second. It is enough to verify 46 TB within the default --scrub-every, while leaving enough disk
// bandwidth to serve clients.
const defaultScrubLimit = 20e6

// Retention holds the settings that limit how much disk space zips may use.
type Retention struct {
	MaxSize    Size // 0 means no limit
	KeepRecent time.Duration
}

func (c *Retention) flags(fs *pflag.FlagSet) {
	fs.Var(&c.MaxSize, "max-size", "limit for all zips, such as 500GB: evict the least recently requested; 0: none")
	fs.DurationVar(&c.KeepRecent, "keep-recent", time.Hour,
		"with --max-size, keep a zip for at least this long after a request")
}

func (c *Retention) validate() error {
	if c.MaxSize > 0 && (c.KeepRecent < time.Second || c.KeepRecent > 10*365*24*time.Hour) {
		return errors.New("--keep-recent must be between 1s and 87600h")
	}
	return nil
}

// Size is a flag value in bytes, written like 500GB, 1.5 TiB, 200Gi or 20g.
type Size int64

// Set implements [pflag.Value]. Any size other than 0 needs a unit: a bare "500" is probably a
// mistake, and a limit of 500 bytes would evict all zips.
func (s *Size) Set(text string) error {
	n, err := units.ParseSize(text)
	if err != nil {
		return err
	}
	if n != 0 && !units.HasUnit(text) {
		return errors.New("want a size with a unit, such as 500GB or 1.5TiB, or 0 for no limit")
	}
	*s = Size(n)
	return nil
}

// Type implements [pflag.Value].
func (s *Size) Type() string { return "size" }

// String implements [pflag.Value].
func (s *Size) String() string {
	text := units.FormatSize(int64(*s))
	if *s != 0 && !units.HasUnit(text) {
		text += "B"
	}
	return text
}

// Threshold is the value of --low-disk: a percentage of the disk, or a number of bytes.
type Threshold struct {
	percent float64
	bytes   int64
}

// DefaultThreshold is the default of --low-disk.
var DefaultThreshold = Threshold{percent: 5}

// Set implements [pflag.Value].
func (t *Threshold) Set(s string) error {
	if digits, ok := strings.CutSuffix(strings.TrimSpace(s), "%"); ok {
		p, err := strconv.ParseFloat(strings.TrimSpace(digits), 64)
		if err != nil || !(p >= 0 && p <= 100) {
			return fmt.Errorf("want 0%% to 100%%")
		}
		*t = Threshold{percent: p}
		return nil
	}

	b, err := units.ParseSize(s)
	if err != nil {
		return fmt.Errorf("%w, or a percentage of the disk such as 5%%", err)
	}
	*t = Threshold{bytes: b}
	return nil
}

// Type implements [pflag.Value].
func (t *Threshold) Type() string { return "size" }

// String implements [pflag.Value].
func (t *Threshold) String() string {
	if t.percent > 0 {
		return strconv.FormatFloat(t.percent, 'g', -1, 64) + "%"
	}
	return units.FormatSize(t.bytes)
}

// Warnings implements [warner].
func (t *Threshold) Warnings() []string {
	if t.bytes > 0 && t.bytes < 1e6 {
		return []string{fmt.Sprintf("this is %d bytes, so the disk is full before it is low; write %[1]dMB, %[1]dGB or a percentage",
			t.bytes)}
	}
	return nil
}

// Of converts the threshold to numbers of free bytes and free inodes for the given disk. Below
// either number, the disk is low on space. If the threshold is 5% of the disk's bytes, it is also
// 5% of its inodes.
func (t Threshold) Of(usage disk.Usage) (bytes, files uint64) {
	files = uint64(float64(usage.Files) * t.percent / 100)
	if t.percent > 0 {
		return uint64(float64(usage.Total) * t.percent / 100), files
	}
	if usage.Total > 0 {
		files = uint64(float64(usage.Files) * (float64(t.bytes) / float64(usage.Total)))
	}
	return uint64(t.bytes), files
}
