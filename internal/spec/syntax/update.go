package syntax

// StartPeriodKey is the key of Compose that raises both Check.Grace and Update.Deadline.
const StartPeriodKey = "healthcheck.start_period"
