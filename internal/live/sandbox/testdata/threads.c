// Copies its input to its output on a second thread, or forks if the input begins with f.
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void *echo(void *unused) {
	char *text = NULL;
	size_t size = 0;
	if (getdelim(&text, &size, 0, stdin) < 0 || (text[0] == 'f' && fork() < 0))
		exit(1);
	fputs(text, stdout);
	return NULL;
}

int main(void) {
	pthread_t thread;
	return pthread_create(&thread, NULL, echo, NULL) || pthread_join(thread, NULL);
}
