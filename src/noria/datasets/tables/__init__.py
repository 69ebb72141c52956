"""Read the files of a data set into cells, in bounded memory."""
