package intent

import "testing"

func TestRunTimeoutIsOnlyForJobsAndDoesNotChangeTheAppVersion(t *testing.T) {
	job := App{Name: "job", Once: true, Run: Run{Command: []string{"job"}}}
	version := job.Version()
	job.Run.Timeout = Hour
	if err := job.Validate(); err != nil || job.Version() != version {
		t.Errorf("version %s, without a timeout %s; %v", job.Version(), version, err)
	}
	service, negative := job, job
	service.Once, negative.Run.Timeout = false, -Second
	for _, a := range []App{service, negative} {
		if problems := problemsOf(t, a.Validate()); len(problems) != 1 || problems[0].Path != "run.timeout" {
			t.Errorf("%+v: %q", a, problems)
		}
	}
}

func TestJobTTLIsValidatedAndKeepsTheVersion(t *testing.T) {
	job := App{Name: "job", Once: true, Run: Run{Command: []string{"job"}}}
	version := job.Version()
	job.TTLAfterFinished = Hour
	if err := job.Validate(); err != nil || job.Version() != version {
		t.Errorf("version %s, without a TTL %s; %v", job.Version(), version, err)
	}
	scheduled, short, stored := job, job, job
	scheduled.Once, scheduled.Schedule = false, "@daily"
	short.TTLAfterFinished, stored.Volumes = Second, map[string]Volume{"data": {}}
	for _, a := range []App{scheduled, short, stored} {
		if problems := problemsOf(t, a.Validate()); len(problems) != 1 || problems[0].Path != "ttl_after_finished" {
			t.Errorf("%+v: %q", a, problems)
		}
	}
}
