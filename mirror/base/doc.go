// Package base has no code. Its subpackages are general helpers, which any package may import.
// Some use the errors of mirror/artifact, which itself imports only codec, hostname and printable.
//
//	disk        durable files, free space, and the health of a disk; disk/fault has the failpoints
//	flight      deduplication of concurrent fetches
//	retry       retries after transient faults of other hosts
//	egress      outgoing requests through a company's HTTP proxy
//	fairshare   limits for each client
//	task        semaphores, signals, waits, time budgets and recovered panics
//	bounded     size limits and stall detection for streams
//	lru         a cache that is bounded in bytes
//	credential  secrets for other hosts, from files and GitHub Apps
//	textfile    text files in the encodings that editors write
//	units       sizes, durations and counts as people write them
//	report      logs, metrics and progress bars
//	codec       fields of binary formats
//	hostname    public and numeric host names
//	printable   untrusted text in messages
package base
