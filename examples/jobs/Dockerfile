# One image for all services: PostgreSQL with an empty database, and Procrastinate.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql-15 python3-pip \
 && rm -rf /var/lib/apt/lists/*
ENV PATH=/usr/lib/postgresql/15/bin:$PATH
RUN runuser -u postgres -- initdb --auth trust --encoding UTF8 /var/lib/postgresql/data \
 && echo "host all all samenet trust" >>/var/lib/postgresql/data/pg_hba.conf
RUN pip install --break-system-packages --no-cache-dir "procrastinate>=3.5,<4"
