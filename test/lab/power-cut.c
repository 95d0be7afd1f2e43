/*
 * power-cut MOUNT_POINT IMAGE...: shuts file systems down without flushing their data or their journals.
 * It refuses any file system that is not on a loop device of the image that is named with it.
 */
#include <err.h>
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

/* EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH, which older kernel headers do not export. */
#define SHUT_DOWN _IOR('X', 125, uint32_t)
#define WITHOUT_FLUSH 2

static int
open_volume(const char *mount_point, const char *image)
{
	char		path[PATH_MAX];
	char		backing[PATH_MAX] = "";
	struct stat status;
	FILE	   *file;
	int			fd = open(mount_point, O_RDONLY | O_DIRECTORY);

	if (fd < 0 || fstat(fd, &status) != 0)
		err(1, "cannot open %s", mount_point);
	snprintf(path, sizeof(path), "/sys/dev/block/%u:%u/loop/backing_file", major(status.st_dev), minor(status.st_dev));
	file = fopen(path, "r");
	if (file == NULL || fgets(backing, sizeof(backing), file) == NULL)
		errx(1, "%s is not on a loop device", mount_point);
	fclose(file);
	backing[strcspn(backing, "\n")] = '\0';
	if (strcmp(backing, image) != 0)
		errx(1, "%s is on %s, not on %s", mount_point, backing, image);
	return fd;
}

int
main(int argc, char **argv)
{
	for (int i = 1; i + 1 < argc; i += 2)
	{
		uint32_t	flags = WITHOUT_FLUSH;

		if (ioctl(open_volume(argv[i], argv[i + 1]), SHUT_DOWN, &flags) != 0)
			err(1, "cannot shut down %s", argv[i]);
	}
	return 0;
}
