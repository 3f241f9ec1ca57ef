# docker build -f deploy/container/Dockerfile -t corral .
ARG PYTHON=3.13

FROM python:${PYTHON}-slim AS build
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev
COPY . /source
# The build fails if the C extension does not compile: the image must not fall back to Python unnoticed.
RUN python -m venv /opt/corral \
 && CORRAL_REQUIRE_NATIVE=1 /opt/corral/bin/pip install --no-cache-dir --constraint /source/constraints.txt \
      "/source[s3,schemas,timeline]"

FROM python:${PYTHON}-slim
COPY --from=build /opt/corral /opt/corral
COPY deploy/container/entrypoint.py /opt/corral/entrypoint.py
RUN useradd --uid 1000 --no-create-home corral \
 && mkdir -p /data /datalog /conf /var/lib/kafka/data \
 && chown corral /data /datalog /conf /var/lib/kafka/data
ENV PATH=/opt/corral/bin:$PATH PYTHONDONTWRITEBYTECODE=1
USER 1000
VOLUME ["/data", "/datalog", "/var/lib/kafka/data"]
# Clients, followers, elections, health and metrics; brokers
EXPOSE 2181 2888 3888 8080 9092
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s \
  CMD ["python", "-c", "import urllib.request as r; r.urlopen('http://127.0.0.1:8080/readyz', timeout=4)"]
ENTRYPOINT ["python", "/opt/corral/entrypoint.py"]
